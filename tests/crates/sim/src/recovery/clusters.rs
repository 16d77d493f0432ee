//! The clusters of a run, and their common time.

use std::{
    cell::{Cell, RefCell, RefMut},
    rc::{Rc, Weak},
};

use ottla_metadata::Image;

use crate::{
    params::{MS, Micros, Origin, Params},
    state::clients::TOPIC,
    world::World,
};

/// Each cluster runs by itself for this long before the next one does. This is also the network
/// delay between two clusters.
const SLICE: Micros = 5 * MS;

/// One cluster. It is destroyed with its last reference.
pub(super) struct Cluster {
    pub(super) number: u32,
    world: RefCell<World>,
    /// The cluster that its mirror copies.
    pub(super) source: RefCell<Weak<Cluster>>,
}

impl Cluster {
    pub(super) fn world(&self) -> RefMut<'_, World> {
        self.world.borrow_mut()
    }

    /// Detaches the cluster from the shared virtual time, so that a scenario can continue with this
    /// cluster alone.
    pub(super) fn into_world(self: Rc<Self>) -> World {
        let mut world = Rc::into_inner(self)
            .expect("the operator has left the cluster")
            .world
            .into_inner();
        world.partitions = Vec::from_iter(world.partition_id(TOPIC, 0));
        // Keep the period of faults open, because its end would repair what the scenario breaks.
        world.faults.ended = false;
        world
    }

    /// Reads the metadata of the controllers.
    pub(super) fn image<T>(&self, read: impl FnOnce(&Image) -> T) -> T {
        read(self.world().controllers.image())
    }

    /// Begins a period of faults, unless one is under way. A scenario has no random faults.
    pub(super) fn inject_faults(&self) {
        let world = &mut *self.world();
        if world.faults.ended && world.params.origin == Origin::Seed {
            let seed = world.rng.draw();
            world.faults.plan = Params {
                seed,
                ..world.params.clone()
            }
            .plan();
            world
                .faults
                .plan
                .retain(|fault| fault.at < world.params.faults_until);
            world.schedule_faults();
        }
    }
}

pub(super) struct Clusters {
    all: RefCell<Vec<Weak<Cluster>>>,
    now: Cell<Micros>,
    with_lines: bool,
}

impl Clusters {
    pub(super) fn new(with_lines: bool) -> Clusters {
        Clusters {
            all: RefCell::default(),
            now: Cell::new(0),
            with_lines,
        }
    }

    pub(super) fn now(&self) -> Micros {
        self.now.get()
    }

    /// Starts a cluster on empty disks, without faults. `form` creates its metadata, given its
    /// number.
    pub(super) fn start(&self, params: Params, form: impl FnOnce(&mut World, u32)) -> Rc<Cluster> {
        let number = u32::try_from(self.all.borrow().len()).expect("a run has few clusters") + 1;
        let mut world = World::new(params, self.with_lines);
        world.now = self.now();
        world.faults.ended = true;
        // The id of a process follows from its incarnation.
        world
            .nodes
            .iter_mut()
            .for_each(|node| node.incarnation = number * 1_000);
        form(&mut world, number);
        world.begin();
        let cluster = Rc::new(Cluster {
            number,
            world: RefCell::new(world),
            source: RefCell::default(),
        });
        self.all.borrow_mut().push(Rc::downgrade(&cluster));
        cluster
    }

    /// Runs all clusters for a moment, and adds what they have found to `report`.
    pub(super) fn advance(&self, report: &mut World) {
        report.now += SLICE;
        self.now.set(report.now);
        for cluster in self.all.borrow().iter().filter_map(Weak::upgrade) {
            let world = &mut *cluster.world();
            // Update the partitions that faults target, because a mirrored topic can get another
            // topic id at any time.
            world.partitions = (0..2)
                .filter_map(|index| world.partition_id(TOPIC, index))
                .collect();
            let before = world.steps;
            world.run_until(report.now);
            world.now = report.now;
            for call in world.source_calls.drain(..) {
                if let Some(source) = cluster.source.borrow().upgrade() {
                    source.world().serve_mirror(call);
                }
            }
            report.steps += world.steps - before;
            report.trace.absorb(cluster.number, &mut world.trace);
            report.violations.append(&mut world.violations);
        }
    }
}
