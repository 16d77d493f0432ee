//! Lets the caller interrupt the validation of a document.
//!
//! The jsonschema library has no hook for that, but it reads documents through traits. [`Metered`]
//! implements those traits, counts the work, and unwinds out of the library when the caller asks to
//! stop.

use std::borrow::Cow;
use std::cell::Cell;
use std::ops::ControlFlow;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use jsonschema_value::json_text::{
    JsonTextArray, JsonTextElements, JsonTextMembers, JsonTextObject, NameBuffer,
};
use jsonschema_value::types::JsonType;
use jsonschema_value::{
    Array, Json, JsonText, JsonTextNode, LazyInstance, Node, NodeIdentity, Object,
};
use serde_json::{Number, Value};

use crate::error::{PayloadResult, mismatch};

/// The limit on input bytes times automaton states for a pattern match that cannot be interrupted.
pub(super) const MATCH_STEPS_MAX: usize = 1 << 26;

/// How much work is done between two calls of `proceed`, in bytes scanned. It takes a few
/// milliseconds.
const WORK_PER_CHECK: usize = 4 << 20;
/// The least work that one access to the document counts as. It accounts for the validator's work
/// between accesses.
const ACCESS_WORK_MIN: usize = 16 << 10;
/// The work that one automaton state of a pattern costs for one byte of input.
const WORK_PER_MATCH_STEP: usize = 16;

pub(super) struct Meter<'a> {
    proceed: &'a dyn Fn() -> bool,
    left: Cell<usize>,
    /// The work that one access to the document counts as. It is based on the document's size,
    /// because no access scans more than the whole document.
    access_work: usize,
    /// The total number of automaton states of all patterns that apply to property names.
    name_states: usize,
}

/// The panic payload with which an interrupted validation unwinds. It is raised with
/// `resume_unwind`, which bypasses the panic hook.
struct Stop(&'static str);

impl Meter<'_> {
    /// Runs `validate` on a document of `bytes` bytes, until `proceed` returns false.
    pub(super) fn run<T>(
        proceed: &dyn Fn() -> bool,
        bytes: usize,
        name_states: usize,
        validate: impl FnOnce(&Meter<'_>) -> PayloadResult<T>,
    ) -> PayloadResult<T> {
        let meter = Meter::new(proceed, bytes, name_states);
        catch_unwind(AssertUnwindSafe(|| validate(&meter))).unwrap_or_else(|payload| match payload
            .downcast::<Stop>(
        ) {
            Ok(stop) => Err(mismatch(stop.0)),
            Err(panic) => resume_unwind(panic),
        })
    }

    fn new(proceed: &dyn Fn() -> bool, bytes: usize, name_states: usize) -> Meter<'_> {
        Meter {
            proceed,
            left: Cell::new(WORK_PER_CHECK),
            access_work: bytes.max(ACCESS_WORK_MIN),
            name_states,
        }
    }

    /// Counts one access to the document.
    #[inline]
    pub(super) fn tick(&self) {
        self.spend(self.access_work);
    }

    /// Counts the worst case of matching `bytes` bytes against a pattern with `states` states.
    #[inline]
    pub(super) fn count_match(&self, bytes: usize, states: usize) {
        self.spend(bytes * states * WORK_PER_MATCH_STEP);
    }

    #[inline]
    fn spend(&self, work: usize) {
        match self.left.get().checked_sub(work) {
            Some(left) => self.left.set(left),
            None => self.check(),
        }
    }

    #[cold]
    fn check(&self) {
        if !(self.proceed)() {
            resume_unwind(Box::new(Stop("the validation was interrupted")));
        }
        self.left.set(WORK_PER_CHECK);
    }
}

/// The JSON representation that is given to the library, so that it reads documents through
/// [`Metered`].
pub(super) struct MeteredText;

/// A part of a document, or an iterator over parts, that counts each access on the meter.
#[derive(Clone, Copy)]
pub(super) struct Metered<'a, T = JsonTextNode<'a>> {
    pub(super) inner: T,
    pub(super) meter: &'a Meter<'a>,
}

impl<'a, T> Metered<'a, T> {
    #[inline]
    fn read(&self) -> &T {
        self.meter.tick();
        &self.inner
    }

    #[inline]
    fn wrap<U>(&self, inner: U) -> Metered<'a, U> {
        let meter = self.meter;
        Metered { inner, meter }
    }
}

impl Json for MeteredText {
    type Node<'a> = Metered<'a>;
    type PreparedKey = String;
    type StringBuffer = NameBuffer;

    const KEYS_PER_LOOKUP: usize = JsonText::KEYS_PER_LOOKUP;
    const MEMBERS_PER_PROPERTY: usize = JsonText::MEMBERS_PER_PROPERTY;
    const ACYCLIC: bool = JsonText::ACYCLIC;

    fn prepare_key(key: &str) -> String {
        JsonText::prepare_key(key)
    }

    /// This method needs no real meter, because validation gets property names from
    /// `try_for_each_name_node` instead.
    fn with_string_node<T>(
        buffer: &mut NameBuffer,
        string: &str,
        f: impl FnOnce(Self::Node<'_>) -> T,
    ) -> T {
        let meter = &Meter::new(&|| true, 0, 0);
        JsonText::with_string_node(buffer, string, |inner| f(Metered { inner, meter }))
    }
}

/// Forwards methods to the inner value, and counts each call.
macro_rules! forward {
    ($($name:ident($($argument:ident: $type:ty),*) -> $output:ty;)*) => {$(
        #[inline]
        fn $name(&self, $($argument: $type),*) -> $output {
            self.read().$name($($argument),*)
        }
    )*};
}

impl<'a> Node<'a, MeteredText> for Metered<'a> {
    type Object = Metered<'a, JsonTextObject<'a>>;
    type Array = Metered<'a, JsonTextArray<'a>>;
    type Number = Number;

    #[inline]
    fn as_object(&self) -> Option<Self::Object> {
        self.read().as_object().map(|object| self.wrap(object))
    }

    #[inline]
    fn as_array(&self) -> Option<Self::Array> {
        self.read().as_array().map(|array| self.wrap(array))
    }

    forward! {
        as_string() -> Option<Cow<'a, str>>;
        as_number() -> Option<Number>;
        as_boolean() -> Option<bool>;
        is_null() -> bool;
        is_number() -> bool;
        is_string() -> bool;
        json_type() -> JsonType;
        string_length() -> Option<u64>;
        equals_value(expected: &Value) -> bool;
        to_value() -> Cow<'a, Value>;
        lazy_value() -> LazyInstance<'a>;
        identity() -> Option<NodeIdentity>;
    }
}

impl<'a> Object<'a, MeteredText> for Metered<'a, JsonTextObject<'a>> {
    type Node = Metered<'a>;
    type MemberName = Cow<'a, str>;
    type MembersIter = Metered<'a, JsonTextMembers<'a>>;

    forward! { len() -> usize; }

    #[inline]
    fn get(&self, key: &String) -> Option<Metered<'a>> {
        self.read().get(key).map(|node| self.wrap(node))
    }

    #[inline]
    fn members(&self) -> Self::MembersIter {
        self.wrap(self.inner.members())
    }

    fn try_for_each_name_node<B>(
        &self,
        buffer: &mut NameBuffer,
        mut f: impl FnMut(<MeteredText as Json>::Node<'_>) -> ControlFlow<B>,
    ) -> ControlFlow<B> {
        let meter = self.meter;
        self.members().try_for_each(|(name, _)| {
            JsonText::with_string_node(buffer, &name, |inner| f(Metered { inner, meter }))
        })
    }
}

impl<'a> Iterator for Metered<'a, JsonTextMembers<'a>> {
    type Item = (Cow<'a, str>, Metered<'a>);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        let (name, node) = self.inner.next()?;
        // The library cannot be interrupted while it matches a name against `patternProperties`, so
        // refuse names that would take too long.
        if name.len() * self.meter.name_states > MATCH_STEPS_MAX {
            resume_unwind(Box::new(Stop(
                "a property name is too long to match against the schema's patterns",
            )));
        }
        self.meter.count_match(name.len(), self.meter.name_states);
        self.meter.tick();
        Some((name, self.wrap(node)))
    }
}

impl<'a> Array<'a, MeteredText> for Metered<'a, JsonTextArray<'a>> {
    type Node = Metered<'a>;
    type ElementsIter = Metered<'a, JsonTextElements<'a>>;

    forward! { len() -> usize; }

    #[inline]
    fn elements(&self) -> Self::ElementsIter {
        self.wrap(self.inner.elements())
    }

    fn is_unique(&self) -> bool {
        // The uniqueness check builds and hashes all items, which is much slower than a scan.
        self.meter.spend(64 * self.meter.access_work);
        self.inner.is_unique()
    }
}

impl<'a> Iterator for Metered<'a, JsonTextElements<'a>> {
    type Item = Metered<'a>;

    #[inline]
    fn next(&mut self) -> Option<Metered<'a>> {
        self.meter.tick();
        self.inner.next().map(|node| self.wrap(node))
    }
}
