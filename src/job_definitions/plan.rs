//! Compares the wanted jobs with one listing of a cluster's jobs, and returns the steps between them. Does no I/O.
//!
//! [`changes`] plans which jobs to create, update and delete. It usually creates a job disabled, with a
//! [mark](super::restore_mark) that says why, and [`change_marks`] plans the later steps that enable it.
//! [`change_pauses`] plans the steps of a maintenance pause. A plan depends on nothing else, so an interrupted one is
//! resumed by listing the jobs and planning again.
//!
//! A *family* is a job without a parent, and all jobs that descend from it by `parent_job`. Its steps must keep their
//! order: dkron rejects a child whose parent does not exist yet, refuses to delete a job that has children, and runs
//! siblings in the order in which they were created. A parent's stored list of dependents only says in which order to
//! create its children.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::jiff::Timestamp;

use super::definition::JobSummary;
use super::restore_mark::Mark;
use crate::common::text::list_names;
use crate::job_runs::pause::Pauses;

/// How far a plan goes, and how it treats new jobs.
#[derive(Clone, Copy, Debug)]
pub struct Goal {
    pub scope: Scope,
    pub origin: Origin,
    /// The mark with which new jobs are paused.
    pub mark: Mark,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Create the jobs that the cluster lacks, and leave the others as they are.
    Missing,
    /// Also save the jobs that differ, and delete those that are not wanted.
    Exact,
}

/// Where the wanted jobs come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// dkron's own list. If a job lists a dependent that is not its child, dkron did run that one after it.
    Dkron,
    /// A file, which a person may have edited, and which may be applied again and again.
    File { now: Timestamp },
}

/// One change of one job.
#[derive(Debug, PartialEq, Eq)]
pub struct Step<'a> {
    /// The wanted job for `Create` and `Update`, and otherwise the cluster's.
    pub job: &'a JobSummary,
    pub action: Action<'a>,
    /// The mark that the job gets.
    pub mark: Option<Mark>,
    /// The job's `dependent_jobs` at this step. Up to dkron 4.0.8, a request without them drops the job's children.
    pub dependents: Box<[&'a str]>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action<'a> {
    Create,
    Update,
    Delete,
    ChangeMark,
    Pause(&'a Pauses),
    Resume,
}

/// Sequences of steps. The steps of one sequence run in order, and the sequences are independent of each other.
pub type Phase<'a> = Vec<Vec<Step<'a>>>;

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Plan<'a> {
    pub saves: Phase<'a>,
    /// These follow the saves, which may move a child away from a parent that is deleted.
    pub deletions: Phase<'a>,
    pub rejected: Vec<Rejected>,
    /// The missing one-off jobs of a file whose time has passed. They have probably run, and deleted themselves.
    pub finished: Vec<&'a str>,
    /// The jobs of a file that a new job lists as dependents, although they are not its children.
    pub not_children: BTreeSet<&'a str>,
}

impl<'a> Plan<'a> {
    pub fn steps(&self) -> impl Iterator<Item = &Step<'a>> + Clone {
        self.saves.iter().chain(&self.deletions).flatten()
    }

    /// The jobs with a step of this kind.
    pub fn jobs_to(&self, action: Action<'a>) -> impl Iterator<Item = &'a str> + Clone {
        self.steps().filter(move |step| step.action == action).map(|step| &*step.job.name)
    }
}

/// A job that cannot be saved or deleted.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rejected {
    pub job: String,
    /// It quotes no value of the job, so it is fit for an Event.
    pub cause: String,
    /// dkron's answer, if there is one. It can quote a value, so it is only shown to a user who has supplied the job.
    pub answer: Option<String>,
}

impl Rejected {
    pub fn new(job: &JobSummary, cause: impl Into<String>) -> Self {
        Self { job: job.name.to_string(), cause: cause.into(), answer: None }
    }
}

pub type ByName<'a> = BTreeMap<&'a str, &'a JobSummary>;

pub fn by_name<'a>(jobs: impl IntoIterator<Item = &'a JobSummary>) -> ByName<'a> {
    jobs.into_iter().map(|job| (&*job.name, job)).collect()
}

/// Plans the changes to the `existing` jobs. New jobs stay paused until the steps of [`change_marks`] enable them.
pub fn changes<'a>(wanted: &'a [JobSummary], existing: &'a [JobSummary], goal: Goal) -> Plan<'a> {
    let mut planner = Planner {
        goal,
        wanted: by_name(wanted),
        existing: by_name(existing),
        parents: wanted.iter().map(|job| &*job.parent).collect(),
        saved: BTreeSet::new(),
        plan: Plan::default(),
    };
    let Families { families, in_cycles } = group(wanted.iter(), &planner.wanted);
    let in_cycles = in_cycles.into_iter().filter(|job| planner.differs(job));
    planner.plan.rejected = in_cycles.map(|job| Rejected::new(job, "its parents form a cycle")).collect();
    for family in families {
        let mut steps = Vec::new();
        for job in family {
            steps.extend(planner.save(job));
        }
        if !steps.is_empty() {
            planner.plan.saves.push(steps);
        }
    }
    if goal.scope == Scope::Exact {
        planner.order_moves();
        planner.delete_unwanted(existing);
    }
    planner.plan
}

struct Planner<'a> {
    goal: Goal,
    wanted: ByName<'a>,
    existing: ByName<'a>,
    /// The parents of the wanted jobs.
    parents: BTreeSet<&'a str>,
    /// The jobs that the steps so far create or update.
    saved: BTreeSet<&'a str>,
    plan: Plan<'a>,
}

impl<'a> Planner<'a> {
    /// Whether the job has to be saved, because the cluster lacks it or, with [`Scope::Exact`], has other settings.
    fn differs(&self, job: &JobSummary) -> bool {
        self.existing.get(&*job.name).is_none_or(|old| self.goal.scope == Scope::Exact && old.digest != job.digest)
    }

    /// Returns the step that saves `job`, if it needs one and can have one. Its parent must have been planned before.
    fn save(&mut self, job: &'a JobSummary) -> Option<Step<'a>> {
        if !self.differs(job) {
            return None;
        }
        if let Some(cause) = self.find_obstacle(job) {
            self.plan.rejected.push(Rejected::new(job, cause));
            return None;
        }
        let step = match self.existing.get(&*job.name) {
            Some(old) => {
                // The job keeps its mark, as far as `mark_for` allows, unless a user has enabled the job by hand.
                let mark = old.mark.filter(|mark| *mark != Mark::Overridden).and_then(|mark| mark_for(job, mark));
                Step { job, action: Action::Update, mark, dependents: self.remaining_dependents(old) }
            }
            None if self.has_finished(job) => {
                self.plan.finished.push(&job.name);
                return None;
            }
            None => self.create(job),
        };
        self.saved.insert(&job.name);
        Some(step)
    }

    /// Says why the job cannot be saved: a field is invalid, or its parent will not be there.
    fn find_obstacle(&self, job: &JobSummary) -> Option<String> {
        if let Some(field) = &job.invalid_field {
            return Some(format!("its field {} has the wrong type", list_names([&**field])));
        }
        let parent = &*job.parent;
        let has_parent = match self.wanted.get(parent) {
            Some(wanted) => self.saved.contains(parent) || !self.differs(wanted),
            None => parent.is_empty() || (self.goal.scope == Scope::Missing && self.existing.contains_key(parent)),
        };
        let problem = if self.wanted.contains_key(parent) { "cannot be saved" } else { "is missing" };
        (!has_parent).then(|| format!("its parent {} {problem}", list_names([parent])))
    }

    /// Whether a missing job of a file has probably run and deleted itself. dkron only deletes an `ephemeral` job that
    /// is enabled and has no children.
    fn has_finished(&self, job: &JobSummary) -> bool {
        let Origin::File { now } = self.goal.origin else { return false };
        let runs_alone = !job.disabled && job.parent.is_empty() && !self.parents.contains(&*job.name);
        runs_alone && job.only_run.is_some_and(|due| due <= now)
    }

    fn create(&mut self, job: &'a JobSummary) -> Step<'a> {
        // dkron adds each child to its parent's list, so a child that was already listed would run twice. Only the
        // dependents that are not children are sent, and only if the list comes from dkron.
        let is_other_job = |name: &&str| self.wanted.get(name).is_some_and(|other| other.parent != job.name);
        let mut dependents: Vec<_> = job.dependents.iter().map(|name| &**name).filter(is_other_job).collect();
        if self.goal.origin != Origin::Dkron {
            self.plan.not_children.extend(dependents.drain(..));
        }
        // The last job of a line only runs after its paused parent. Not pausing it halves the writes for a large family.
        let is_last = dependents.is_empty() && !self.parents.contains(&*job.name);
        let has_new_parent = self.saved.contains(&*job.parent) && !self.existing.contains_key(&*job.parent);
        let needs_no_pause = is_last && has_new_parent && !job.ephemeral && !job.forbids_overlap;
        // A mark that the job has in its list, such as `Held`, takes precedence over the goal's.
        let own_mark = job.mark.filter(|mark| mark.is_backed_up());
        let mark = mark_for(job, own_mark.unwrap_or(self.goal.mark));
        let mark = mark.filter(|mark| mark.is_held() || own_mark.is_some() || !needs_no_pause);
        Step { job, action: Action::Create, mark, dependents: dependents.into() }
    }

    /// The dependents of an existing job, without the children that earlier steps have moved to another parent.
    fn remaining_dependents(&self, old: &'a JobSummary) -> Box<[&'a str]> {
        let is_child = |jobs: &ByName<'_>, name: &str| jobs.get(name).is_some_and(|job| job.parent == old.name);
        let has_moved =
            |name| self.saved.contains(name) && is_child(&self.existing, name) && !is_child(&self.wanted, name);
        old.dependents.iter().map(|name| &**name).filter(|name| !has_moved(*name)).collect()
    }

    /// Joins all saves into one sequence if a job gets another parent. Such a move changes the lists of two families,
    /// so their updates are no longer independent.
    fn order_moves(&mut self) {
        let moves =
            |step: &Step<'_>| self.existing.get(&*step.job.name).is_some_and(|old| old.parent != step.job.parent);
        if self.plan.saves.iter().flatten().any(moves) {
            self.plan.saves = vec![self.plan.saves.drain(..).flatten().collect()];
        }
    }

    /// Plans to delete the jobs that are not wanted, children first. One that a remaining job runs after is rejected.
    fn delete_unwanted(&mut self, existing: &'a [JobSummary]) {
        let is_wanted = |job: &JobSummary| self.wanted.contains_key(&*job.name);
        let unchanged = existing.iter().filter(|job| is_wanted(job) && !self.saved.contains(&*job.name));
        let unwanted = by_name(existing.iter().filter(|job| !is_wanted(job)));
        let needed = find_ancestors(unchanged, &unwanted);
        for (name, child) in &needed {
            let cause = format!("{} runs after it, and has to be deleted first", list_names([&*child.name]));
            self.plan.rejected.push(Rejected::new(unwanted[name], cause));
        }
        let deleted = by_name(unwanted.into_values().filter(|job| !needed.contains_key(&*job.name)));
        let Families { families, in_cycles } = group(deleted.values().copied(), &deleted);
        self.plan.rejected.extend(in_cycles.into_iter().map(|job| Rejected::new(job, "its parents form a cycle")));
        let delete = |job| Step { job, action: Action::Delete, mark: None, dependents: Box::default() };
        self.plan.deletions = families.into_iter().map(|jobs| jobs.into_iter().rev().map(delete).collect()).collect();
    }
}

/// Adapts `mark` to whether the job is disabled anyway. A job that its user has disabled needs no mark, but a held one
/// still gets it, so that it can be discarded.
fn mark_for(job: &JobSummary, mark: Mark) -> Option<Mark> {
    match (mark.is_held(), job.disabled) {
        (true, true) => Some(Mark::HeldDisabled),
        (true, false) => Some(Mark::Held),
        (false, true) => Some(mark).filter(|mark| *mark == Mark::Applying && job.has_pause),
        (false, false) => Some(mark),
    }
}

/// Plans to give the `selected` jobs, which are among the `existing` ones, the mark that `new_mark` returns. A job
/// without a mark is enabled. The first phase has the descendants of those in the second, so that no parent runs
/// without its children.
pub fn change_marks<'a>(
    existing: &'a [JobSummary],
    selected: &[&'a JobSummary],
    new_mark: impl Fn(&JobSummary) -> Option<Mark>,
) -> [Phase<'a>; 2] {
    children_first(existing, selected, |job| {
        let dependents = job.dependents.iter().map(|name| &**name).collect();
        (new_mark(job) != job.mark).then(|| Step { job, action: Action::ChangeMark, mark: new_mark(job), dependents })
    })
}

/// Plans to give each of the `selected` jobs its `new_pauses`, or to resume it if it has none. No parent runs without its
/// children.
pub fn change_pauses<'a>(
    existing: &'a [JobSummary],
    selected: &[&'a JobSummary],
    new_pauses: impl Fn(&JobSummary) -> Option<&'a Pauses>,
) -> [Phase<'a>; 2] {
    let action = |job| new_pauses(job).map_or(Action::Resume, Action::Pause);
    let step = |job| Some(Step { job, action: action(job), mark: None, dependents: [].into() });
    let [children, parents] = children_first(existing, selected, step);
    let only_pauses = selected.iter().all(|job| new_pauses(job).is_some());
    if only_pauses { [parents, children] } else { [children, parents] }
}

/// Puts the step of each `selected` job into one of two phases: first those of the jobs that run after another selected
/// job, and then the rest.
fn children_first<'a>(
    existing: &'a [JobSummary],
    selected: &[&'a JobSummary],
    step_for: impl Fn(&'a JobSummary) -> Option<Step<'a>>,
) -> [Phase<'a>; 2] {
    let descendants = find_descendants(existing, selected);
    let (mut children, mut topmost) = (Phase::new(), Phase::new());
    for step in selected.iter().filter_map(|job| step_for(job)) {
        if descendants.contains_key(&*step.job.name) {
            children.push(vec![step]);
        } else {
            topmost.push(vec![step]);
        }
    }
    [children, topmost]
}

/// The `selected` jobs, and those that run after them.
pub fn with_descendants<'a>(existing: &'a [JobSummary], selected: &[&'a JobSummary]) -> Vec<&'a JobSummary> {
    let mut jobs = find_descendants(existing, selected);
    jobs.extend(by_name(selected.iter().copied()));
    jobs.into_values().collect()
}

/// The jobs that run after one of the `selected` ones.
pub fn find_descendants<'a>(existing: &'a [JobSummary], selected: &[&'a JobSummary]) -> ByName<'a> {
    let mut children = BTreeMap::<&str, Vec<_>>::new();
    for job in existing.iter().filter(|job| !job.parent.is_empty()) {
        children.entry(&job.parent).or_default().push(job);
    }
    let (mut found, mut left) = (ByName::new(), selected.to_vec());
    while let Some(parent) = left.pop() {
        let next = children.remove(&*parent.name).unwrap_or_default();
        found.extend(by_name(next.iter().copied()));
        left.extend(next);
    }
    found
}

/// The names of the ancestors that `children` have among `jobs`, each with one such child.
pub fn find_ancestors<'a>(children: impl Iterator<Item = &'a JobSummary>, jobs: &ByName<'a>) -> ByName<'a> {
    let mut found = ByName::new();
    for child in children {
        let mut next = jobs.get(&*child.parent);
        while let Some(&job) = next.filter(|job| !found.contains_key(&*job.name)) {
            found.insert(&job.name, child);
            next = jobs.get(&*job.parent);
        }
    }
    found
}

struct Families<'a> {
    /// Each has a parent before its children, and siblings in the order in which they run.
    families: Vec<Vec<&'a JobSummary>>,
    in_cycles: Vec<&'a JobSummary>,
}

/// Divides `jobs` into families. A job whose parent is not in `by_name` begins a family of its own.
fn group<'a>(jobs: impl Iterator<Item = &'a JobSummary>, by_name: &ByName<'a>) -> Families<'a> {
    let mut children = BTreeMap::<&str, Vec<_>>::new();
    let mut families = Vec::new();
    for job in jobs {
        if by_name.contains_key(&*job.parent) {
            children.entry(&job.parent).or_default().push(job);
        } else {
            families.push(vec![job]);
        }
    }
    // Each family grows breadth first from its first job. A job that no family reaches descends from a cycle.
    for family in &mut families {
        let mut visited = 0;
        while let Some(&parent) = family.get(visited) {
            let mut siblings = children.remove(&*parent.name).unwrap_or_default();
            let positions: BTreeMap<_, _> = parent.dependents.iter().zip(0..).collect();
            siblings.sort_by_key(|child| positions.get(&child.name).copied().unwrap_or(usize::MAX));
            family.append(&mut siblings);
            visited += 1;
        }
    }
    Families { families, in_cycles: children.into_values().flatten().collect() }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::job_definitions::source::JobSource;

    #[test]
    fn deletes_each_child_before_its_parent() {
        let jobs = json!([{"name": "b", "parent_job": "a"}, {"name": "a"}, {"name": "c", "parent_job": "b"}]);
        let existing = JobSource::from_json(serde_json::to_vec(&jobs).unwrap()).unwrap();
        let goal = Goal { scope: Scope::Exact, origin: Origin::Dkron, mark: Mark::Manual };
        let plan = changes(&[], &existing.jobs, goal);
        assert_eq!(plan.deletions.len(), 1, "a family is deleted in one sequence");
        assert_eq!(plan.jobs_to(Action::Delete).collect::<Vec<_>>(), ["c", "b", "a"]);
    }
}
