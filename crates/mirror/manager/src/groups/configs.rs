//! Copies the configs of groups. `share.auto.offset.reset`, for example, decides where a share group begins
//! in a partition that it has never read.

use std::collections::BTreeMap;

use ottla_client::{ConfigScope, Error, Resource};
use ottla_config::{ConfigSource, Scope, table};
use ottla_metadata::{ConfigResource, ResourceType};
use ottla_mirror_core::{Note, Status};
use ottla_mirror_state::{MirrorChange, Values};

use crate::{
    link::MirrorLink,
    source::{MAX_DESCRIBED, Source, is_unsupported},
};

impl Source {
    /// Returns the selected groups that have configs, whether or not they exist, and adds a warning to
    /// `report` for each failure. Before Kafka 4.1, a source cannot list them.
    pub(super) async fn group_configs(&self, report: &mut Status) -> Vec<(String, Values)> {
        let mut warn = |error: Error| {
            let text = format!(
                "group configs are not copied: {error}. Allow DescribeConfigs on the source's cluster and groups"
            );
            report.notes.extend((!is_unsupported(&error)).then(|| Note::warning(text)));
        };
        let ids =
            self.client.config_resources(ConfigScope::Group).await.map_err(&mut warn).unwrap_or_default();
        let selected = ids.into_iter().filter(|id| self.settings.selects_group(id));
        let resources: Vec<_> = selected.map(|id| Resource::new(ConfigScope::Group, id)).collect();
        let mut all = Vec::new();
        for resources in resources.chunks(MAX_DESCRIBED) {
            let described = self.client.describe_configs(resources, None, false).await;
            for (resource, config) in resources.iter().zip(described.map_err(&mut warn).unwrap_or_default()) {
                let Ok(config) = config.map_err(&mut warn) else { continue };
                let own = config.0.iter().filter(|it| it.config_source == ConfigSource::Group as i8);
                let known = own.filter(|it| table::find(Scope::Group, &it.name).is_some());
                let values =
                    known.filter_map(|it| Some((it.name.to_string(), it.value.as_ref()?.to_string())));
                all.push((resource.name.clone(), values.collect()));
            }
        }
        all
    }
}

impl MirrorLink {
    /// Gives each group that has configs at the source the same ones here. After the first cutover, a group
    /// may have moved, so its values are only added, and no longer changed or removed.
    pub(crate) async fn copy_group_configs(&self, source: &Source, report: &mut Status) {
        let has_cut_over = self.has_cut_over();
        for (id, values) in Box::pin(source.group_configs(report)).await {
            let resource = ConfigResource { kind: ResourceType::GROUP, name: id.as_str().into() };
            let local = self.context.image.get().configs.get(&resource).clone();
            let removed = local.keys().filter(|key| table::find(Scope::Group, key).is_some());
            let mut changes: BTreeMap<_, _> = removed.map(|key| (key.to_string(), None)).collect();
            changes.extend(values.into_iter().map(|(key, value)| (key, Some(value))));
            changes.retain(|key, new| {
                local.get(key.as_str()).is_none_or(|old| !has_cut_over && new.as_deref() != Some(&**old))
            });
            let change = MirrorChange::CopyGroupConfigs(id.clone(), Vec::from_iter(changes.clone()));
            if !changes.is_empty()
                && let Err(text) = self.alter(change).await
            {
                report
                    .notes
                    .insert(Note::warning(format!("cannot copy the configs of group {id:?}: {text}")));
            }
        }
    }
}
