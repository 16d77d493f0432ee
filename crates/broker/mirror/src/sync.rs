//! Sends the changes of the source's settings to the controller, and reports those that do not
//! apply.

use std::{collections::BTreeSet, time::Duration};

use tokio::time::Instant;

use ottla_config::DEAD_LETTER_PAIRS;
use ottla_metadata::{
    ConfigResource, CopiedAccess, Mirror, MirrorChange, Setting, SettingValue, Settings,
};
use ottla_types::Level;

use crate::{
    context::{Context, MirrorError, fitting},
    enforcement,
    settings::{self, Target},
    source::{Listing, Source},
    users::{self, Users},
};

/// The minimum pause between two reads of the source's settings.
const INTERVAL: Duration = Duration::from_secs(5);
/// The pause after a successful read of the settings is at least this many times its duration.
const PAUSE_FACTOR: u32 = 50;
const USERS_INTERVAL: Duration = Duration::from_secs(300);

/// The outcome of the last read of the source's settings.
#[derive(Default)]
pub(crate) struct Synced {
    due: Option<Instant>,
    sent: Option<Settings>,
    users: Option<CachedUsers>,
    pub(crate) notices: Vec<String>,
    /// Why the source's ACLs are not enforced here. The copying goes on, but a planned promotion
    /// waits.
    pub(crate) problem: Option<String>,
    pub(crate) error: Option<MirrorError>,
}

/// The source's SCRAM users, which are expensive to read.
struct CachedUsers {
    read_at: Instant,
    /// The names of all users, including those whose credentials cannot be read.
    names: BTreeSet<String>,
    credentials: Users,
}

/// Sends the new values of settings to the controller, in as many commands as they need.
pub(crate) async fn send_changes(
    cx: &Context,
    name: &str,
    mirror: &Mirror,
    mut changes: Vec<(Setting, Option<SettingValue>)>,
) -> Result<(), MirrorError> {
    while !changes.is_empty() {
        let part = Vec::from_iter(changes.drain(..fitting(&changes)));
        cx.change(name, mirror, MirrorChange::Sync(part)).await?;
    }
    Ok(())
}

/// Fails if the source has deleted or recreated one of the topics `names` since `listing`.
async fn check_not_recreated(
    source: &Source,
    listing: &Listing,
    names: &[&str],
) -> Result<(), MirrorError> {
    let again = source.list(names).await?;
    let id_in = |listing: &Listing, name: &str| listing.topics.get(name).map(|topic| topic.id);
    if names
        .iter()
        .any(|name| id_in(&again, name) != id_in(listing, name))
    {
        return Err(MirrorError::Interrupted(
            "the source has deleted a topic".to_owned(),
        ));
    }
    Ok(())
}

/// Returns a notice for each of the source's `settings` and SCRAM `users` that has no effect here.
fn unapplied_notices(cx: &Context, settings: &Settings, users: &BTreeSet<String>) -> Vec<String> {
    let image = cx.broker.image();
    let differing = settings
        .iter()
        .filter(|(key, value)| image.setting(key).as_ref() != Some(value));
    let mut notices =
        Vec::from_iter(differing.filter_map(|(key, _)| settings::differs(&image, key)));
    let missing = users
        .iter()
        .filter(|name| !image.scram.users.contains_key(*name));
    notices.extend(missing.map(|name| format!("the SCRAM user {name} is missing here")));
    notices
}

fn directs_dead_letters(setting: &Setting) -> bool {
    matches!(setting, Setting::Config(ConfigResource::Group(_), key)
        if key.starts_with("errors.deadletterqueue.") || key == DEAD_LETTER_PAIRS)
}

impl Synced {
    /// Makes the next [`Synced::sync`] read everything.
    pub(crate) fn expire(&mut self) {
        self.due = None;
        self.users = None;
    }

    pub(crate) async fn sync(
        &mut self,
        cx: &Context,
        name: &str,
        mirror: &Mirror,
        source: &Source,
        listing: &Listing,
    ) {
        let began = cx.now();
        if self.due.is_none_or(|due| due <= began) {
            self.error = self.send(cx, name, mirror, source, listing).await.err();
            let pause = self
                .error
                .is_none()
                .then(|| (cx.now() - began) * PAUSE_FACTOR);
            self.due = Some(cx.now() + INTERVAL.max(pause.unwrap_or_default()));
        }
    }

    async fn send(
        &mut self,
        cx: &Context,
        name: &str,
        mirror: &Mirror,
        source: &Source,
        listing: &Listing,
    ) -> Result<(), MirrorError> {
        // A copy keeps its configs if the source has deleted or recreated the topic.
        let image = cx.broker.image();
        let topics = image
            .topics_of_mirror(name)
            .filter(|(_, topic)| listing.has(topic));
        let topics = BTreeSet::from_iter(topics.map(|(_, topic)| topic.source_name.as_str()));
        let names = Vec::from_iter(topics.iter().copied());
        let copies = image.topics_of_mirror(name);
        let mut copies = Vec::from_iter(copies.map(|(_, topic)| topic.source_name.as_str()));
        let listed = listing.topics.keys().map(String::as_str);
        copies.extend(listed.filter(|topic| !image.topic_ids.contains_key(*topic)));
        let target = Target::of(cx);
        let (mut settings, mut notices) = settings::read(source, &target, &names, &copies).await?;
        notices.extend(target.replication_notices(listing));
        check_not_recreated(source, listing, &names).await?;
        // Copy dead-letter settings only if the source is trusted with all access: they could
        // redirect the records of any topic that the group reads on this cluster.
        let may_redirect =
            cx.server.authorizer.is_none() || source.options.access() == CopiedAccess::Everything;
        if !may_redirect && settings.keys().any(directs_dead_letters) {
            settings.retain(|key, _| !directs_dead_letters(key));
            notices.push(
                "the groups' dead-letter settings are not copied without --all-access".to_owned(),
            );
        }
        let users = self.add_users(cx, source, &mut settings).await?;
        if self.sent.as_ref() != Some(&settings) {
            let copied = image.mirrors.get(name).map(|mirror| &mirror.copied);
            let follows = |key: &&Setting| match key {
                Setting::Config(ConfigResource::Topic(topic), _) => topics.contains(topic.as_str()),
                // A mirror that stops following the source's access rights keeps those it copied.
                _ if key.is_access() => !source.options.skips_access,
                _ => may_redirect || !directs_dead_letters(key),
            };
            let keys = BTreeSet::from_iter(
                settings
                    .keys()
                    .chain(copied.into_iter().flat_map(Settings::keys)),
            );
            let changed = keys
                .into_iter()
                .filter(follows)
                .filter(|key| copied.and_then(|copied| copied.get(*key)) != settings.get(*key));
            let mut changes =
                Vec::from_iter(changed.map(|key| (key.clone(), settings.get(key).cloned())));
            let gone = mirror
                .found
                .iter()
                .filter(|key| !settings.contains_key(key));
            changes.extend(gone.map(|key| (key.clone(), None)));
            send_changes(cx, name, mirror, changes).await?;
        }
        notices.extend(unapplied_notices(cx, &settings, &users));
        if source.options.skips_access {
            notices.push("ACLs, quotas and users do not follow the source".to_owned());
        }
        self.sent = Some(settings);
        let unenforced = enforcement::check(source, cx.server.authorizer.as_ref()).await?;
        self.problem = unenforced.map(|reason| reason.to_string());
        // Below level 5 an operator cannot accept this for an existing mirror, and a rolling
        // upgrade must not make the cluster unhealthy.
        if image.level() < Level::V5 {
            notices.extend(self.problem.take());
        }
        self.notices = notices;
        Ok(())
    }

    /// Adds the source's SCRAM credentials to `settings`. Returns the names of all its SCRAM users,
    /// including users whose credentials cannot be read.
    async fn add_users(
        &mut self,
        cx: &Context,
        source: &Source,
        settings: &mut Settings,
    ) -> Result<BTreeSet<String>, MirrorError> {
        if source.options.skips_access {
            return Ok(BTreeSet::new());
        }
        let names = users::names(source).await?;
        let is_current = |cached: &CachedUsers| {
            cached.names == names && cx.now() - cached.read_at < USERS_INTERVAL
        };
        let cached = match self.users.take().filter(is_current) {
            Some(cached) => cached,
            None => CachedUsers {
                read_at: cx.now(),
                names: names.clone(),
                credentials: users::read(&source.options).await?,
            },
        };
        let users = self.users.insert(cached).credentials.clone().into_iter();
        settings.extend(users.map(|(name, user)| (Setting::User(name), SettingValue::User(user))));
        Ok(names)
    }
}
