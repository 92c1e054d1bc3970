//! Sums up the states of all jobs, and the nodes that can run them, in a [`Survey`]. Does no I/O.
//!
//! The leader's sidecar may serve the survey without a login, so it holds no output or command of a job.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use k8s_openapi::jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::job_state::JobState;
use crate::common::text::{Names, excerpt};
use crate::dkron::types::{Job, JobTag, Member, Nodes};
use crate::job_runs::Jobs;
use crate::job_runs::pause::PausedGroup;

/// The jobs without a node are grouped by their tags. The last group takes all that do not fit into the others.
const MAX_TAG_GROUPS: usize = 5;

const MAX_FAILING_JOBS: usize = 5;

const MAX_TAGS_BYTES: usize = 200;

/// The tags that dkron sets for its own use, and by which no job should select nodes.
const INTERNAL_TAGS: [&str; 5] = ["bootstrap", "expect", "port", "rpc_addr", "version"];

/// Which jobs are failing, inactive or without a node, and which members are alive, as of one job list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Survey {
    pub at: Timestamp,
    pub without_node: Vec<TagGroup>,
    pub failing_count: usize,
    /// The first few of the failing jobs.
    pub failing: Vec<FailingJob>,
    /// When a run of any job last failed.
    pub last_failure: Option<Timestamp>,
    pub inactive: BTreeMap<JobState, Names>,
    pub pauses: Vec<PausedGroup>,
    /// The enabled child jobs that their parent lists more than once.
    pub repeated_children: Names,
    /// The live members, in any region.
    pub members: Vec<LiveMember>,
    /// The `key=value` tags of the live nodes that can receive runs.
    pub node_tags: Names,
}

/// Jobs with the same tags, which no live node has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct TagGroup {
    pub tags: String,
    pub jobs: Names,
    /// A cause that comparing the tags would not reveal.
    pub hint: Option<String>,
    /// The first of the consecutive surveys that had this group.
    pub since: Timestamp,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct FailingJob {
    pub job: String,
    /// The number of all failures since the job was created.
    pub failures: u32,
    pub last_success: Option<Timestamp>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct LiveMember {
    pub name: String,
    pub ip: Option<IpAddr>,
    pub is_server: bool,
    /// The Serf tag `version`.
    pub version: Option<String>,
}

/// Counts the live nodes that can run a job, once for each set of tags.
pub struct NodeCounter<'a> {
    nodes: &'a Nodes,
    counts: BTreeMap<&'a [JobTag], usize>,
}

impl<'a> NodeCounter<'a> {
    pub fn new(nodes: &'a Nodes) -> Self {
        Self { nodes, counts: BTreeMap::new() }
    }

    pub fn count(&mut self, job: &'a Job) -> usize {
        *self.counts.entry(&job.tags).or_insert_with(|| matching(&self.nodes.local, job).count())
    }
}

impl Survey {
    /// `previous` is the last survey, which tells since when jobs have been without a node.
    pub fn new(jobs: &Jobs, nodes: &Nodes, previous: Option<&Self>) -> Self {
        let live = |member: &&Member| member.is_alive();
        let members = nodes.local.iter().chain(&nodes.in_other_regions).filter(live).map(|member| LiveMember {
            name: member.name.clone(),
            ip: member.addr,
            is_server: member.is_server(),
            version: member.tags.get("version").map(|version| excerpt(version, MAX_TAGS_BYTES)),
        });
        let tags = nodes.local.iter().filter(live).flat_map(|member| &member.tags.0);
        let tags = tags.filter(|(key, _)| !INTERNAL_TAGS.contains(&key.as_str()));
        let tags: BTreeSet<_> = tags.map(|(key, value)| format!("{key}={value}")).collect();
        let node_tags = tags.iter().map(String::as_str).collect();
        let pauses = PausedGroup::list(jobs.all().iter());
        let mut survey = Self { at: jobs.read_at, pauses, members: members.collect(), node_tags, ..Self::default() };

        let mut counter = NodeCounter::new(nodes);
        for job in jobs.all() {
            survey.last_failure = survey.last_failure.max(job.last_error);
            if !job.disabled && jobs.starts_after_parent(job) > 1 {
                survey.repeated_children.add(&job.name);
            }
            match JobState::of(job, jobs, counter.count(job) > 0, jobs.read_at) {
                JobState::NoNode => survey.add_without_node(job, nodes, previous),
                JobState::Failing => survey.add_failing(job),
                JobState::Paused => {}
                state if state.is_inactive() => survey.inactive.entry(state).or_default().add(&job.name),
                _ => {}
            }
        }
        survey
    }

    fn add_failing(&mut self, job: &Job) {
        self.failing_count += 1;
        if self.failing.len() < MAX_FAILING_JOBS {
            let name = excerpt(&job.name, MAX_TAGS_BYTES);
            self.failing.push(FailingJob { job: name, failures: job.error_count, last_success: job.last_success });
        }
    }

    /// Adds the job to the group for its tags.
    fn add_without_node(&mut self, job: &Job, nodes: &Nodes, previous: Option<&Self>) {
        let tags: Vec<_> = job.tags.iter().map(|JobTag { key, value }| format!("{key}={value}")).collect();
        let mut tags = excerpt(&tags.join(", "), MAX_TAGS_BYTES);
        let is_known = |tags: &str| self.without_node.iter().any(|group| group.tags == tags);
        let has_room = self.without_node.len() < MAX_TAG_GROUPS - 1;
        if !is_known(&tags) && !has_room {
            tags = "various other tags".into();
        }
        if !is_known(&tags) {
            let earlier = previous.and_then(|previous| previous.without_node.iter().find(|group| group.tags == tags));
            let hint = find_hint(job, nodes).filter(|_| has_room);
            let since = earlier.map_or(self.at, |group| group.since);
            self.without_node.push(TagGroup { tags: tags.clone(), jobs: Names::default(), hint, since });
        }
        self.without_node.iter_mut().filter(|group| group.tags == tags).for_each(|group| group.jobs.add(&job.name));
    }
}

fn matching<'a>(members: &'a [Member], job: &'a Job) -> impl Iterator<Item = &'a Member> {
    members.iter().filter(|member| member.is_alive() && job.can_run_on(&member.tags))
}

fn find_hint(job: &Job, nodes: &Nodes) -> Option<String> {
    let elsewhere: Names = matching(&nodes.in_other_regions, job).map(|member| &*member.name).collect();
    if !job.tags.iter().all(JobTag::has_valid_count) {
        Some("the count after a colon must be a number above 0".into())
    } else if job.tags.iter().any(|tag| &*tag.key == "role" && !tag.value.starts_with("dkron")) {
        Some("dkron overwrites the tag role on every node, so use another key".into())
    } else {
        (elsewhere.count > 0).then(|| format!("the exception is {elsewhere}, whose --region is not the leader's"))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::job_runs::test_data::at;

    fn survey(tags: &[Value], second: i64, previous: Option<&Survey>) -> Survey {
        let job = |(index, tags)| {
            Job::from_definition(
                &json!({"name": format!("job-{index}"), "schedule": "@daily", "tags": tags}).to_string(),
            )
            .unwrap()
        };
        let member = |name, status, pool| {
            serde_json::from_value(
                json!({"Name": name, "Addr": null, "Status": status, "Tags": {"pool": pool, "port": "1"}}),
            )
            .unwrap()
        };
        let nodes = Nodes {
            local: vec![member("a", 1, "web"), member("b", 4, "dead")],
            in_other_regions: vec![member("c", 1, "far")],
            ..Nodes::default()
        };
        Survey::new(&Jobs::new(tags.iter().enumerate().map(job).collect(), at(second)), &nodes, previous)
    }

    #[test]
    fn says_why_the_tags_of_a_job_match_no_node() {
        let tags = ["web:1", "dead", "far", "web:one"].map(|pool| json!({"pool": pool}));
        let survey = survey(&[&tags[..], &[json!({"role": "web"})]].concat(), 0, None);
        assert_eq!(survey.node_tags.to_string(), "pool=web");
        let groups: Vec<_> = survey.without_node.iter().map(|group| (&*group.tags, group.hint.as_deref())).collect();
        assert_eq!(groups[0], ("pool=dead", None));
        assert_eq!(groups[1], ("pool=far", Some("the exception is c, whose --region is not the leader's")));
        assert_eq!(groups[2], ("pool=web:one", Some("the count after a colon must be a number above 0")));
        assert!(groups[3].1.unwrap().starts_with("dkron overwrites the tag role") && groups.len() == 4);
    }

    #[test]
    fn remembers_since_when_a_node_has_been_missing() {
        let tags = [json!({"pool": "a"}), json!({"pool": "b"})];
        let second = survey(&tags, 15, Some(&survey(&tags[..1], 0, None)));
        assert_eq!(second.without_node.iter().map(|group| group.since).collect::<Vec<_>>(), [at(0), at(15)]);
    }

    #[test]
    fn stays_small_whatever_the_jobs_are() {
        let huge = "\u{1b}\"".repeat(125_000);
        let tags = (0..10_000)
            .map(|index| json!({"pool": if index < 3 { format!("{index}{huge}") } else { index.to_string() }}));
        let survey = survey(&tags.collect::<Vec<_>>(), 0, None);
        assert_eq!(survey.without_node.iter().map(|group| group.jobs.count).sum::<usize>(), 10_000);
        let json = serde_json::to_string(&survey).unwrap();
        assert!(json.len() < 3000 && !json.contains("\\u001b"), "{json}");
    }
}
