//! ListConfigResources: lists the configurable resources of the requested types (KIP-1142).

use std::collections::BTreeSet;

use ottla_gateway::RequestContext;
use ottla_metadata::{ConfigResource, Image};
use ottla_wire::{
    ErrorCode,
    messages::{
        ListConfigResourcesRequest, ListConfigResourcesResponse,
        list_config_resources_response::ConfigResource as Row,
    },
};

use super::resource;

const LISTED: [i8; 5] = [
    resource::TOPIC,
    resource::BROKER,
    resource::BROKER_LOGGER,
    resource::CLIENT_METRICS,
    resource::GROUP,
];

pub(crate) async fn handle(
    cx: &RequestContext,
    request: ListConfigResourcesRequest,
) -> ListConfigResourcesResponse {
    // Version 0 (ListClientMetricsResources) lists only client metrics subscriptions.
    let requested: BTreeSet<i8> = match (cx.version(), request.resource_types) {
        (0, _) => BTreeSet::from([resource::CLIENT_METRICS]),
        (_, types) if types.is_empty() => BTreeSet::from(LISTED),
        (_, types) => types.into_iter().collect(),
    };
    let response = ListConfigResourcesResponse::default();
    if !requested.iter().all(|kind| LISTED.contains(kind)) {
        return response.with_error_code(ErrorCode::UnsupportedVersion.code());
    }
    let image = cx.image();
    let rows = requested.into_iter().flat_map(|kind| {
        names(&image, kind).into_iter().map(move |name| {
            Row::default()
                .with_resource_type(kind)
                .with_resource_name(name.into())
        })
    });
    response.with_config_resources(rows.collect())
}

fn names(image: &Image, kind: i8) -> Vec<String> {
    match kind {
        resource::TOPIC => image.topic_ids.keys().cloned().collect(),
        resource::BROKER | resource::BROKER_LOGGER => image
            .live_brokers()
            .map(|broker| broker.broker_id.to_string())
            .collect(),
        // As in Kafka, only groups with config overrides are listed.
        resource::GROUP => image
            .all_configs()
            .filter_map(|(resource, _)| match resource {
                ConfigResource::Group(group) => Some(group.clone()),
                ConfigResource::Topic(_)
                | ConfigResource::Broker(_)
                | ConfigResource::ClusterDefault
                | ConfigResource::BrokerFile(_)
                | ConfigResource::ClientMetrics(_)
                | ConfigResource::ControllerFile => None,
            })
            .collect(),
        _ => image
            .subscriptions()
            .map(|(name, _)| name.to_owned())
            .collect(),
    }
}

#[cfg(test)]
mod tests {
    use ottla_metadata::Record;
    use ottla_types::TopicId;
    use uuid::Uuid;

    use super::*;

    #[test]
    fn all_topics_are_listed_but_only_groups_that_have_configs() {
        let mut image = Image::default();
        for (number, name) in [(1, "b"), (2, "a")] {
            image.apply(&Record::Topic {
                topic_id: TopicId::new(Uuid::from_u128(number)).unwrap(),
                name: name.to_owned(),
                owner: String::new(),
            });
        }
        let group = ConfigResource::Group("g".to_owned());
        for resource in [group, ConfigResource::ClusterDefault] {
            image.apply(&Record::Config {
                resource,
                key: "k".to_owned(),
                value: Some("v".to_owned()),
            });
        }
        assert_eq!(names(&image, resource::TOPIC), ["a", "b"]);
        assert_eq!(names(&image, resource::GROUP), ["g"]);
        assert!(names(&image, resource::CLIENT_METRICS).is_empty());
        assert!(names(&image, resource::BROKER).is_empty());
    }
}
