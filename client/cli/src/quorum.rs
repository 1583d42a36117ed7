//! Decides whether the voters that remain after a stop form a quorum.

use tidemill_proto::pb::MemberHealth;

pub(super) struct RemainingVoter {
    pub(super) name: String,
    /// Whether the voter answers the leader, and has caught up.
    pub(super) is_current: bool,
    pub(super) health: MemberHealth,
}

impl RemainingVoter {
    fn defect(&self) -> Option<String> {
        let name = &self.name;
        let alarm = self.health.impairment.as_ref().map(|alarm| format!("{name} has an alarm: {alarm}"));
        alarm.or_else(|| (!self.is_current).then(|| format!("{name} is down or behind")))
    }

    fn misses(&self, other: &Self) -> bool {
        self.name != other.name && self.health.unreachable.contains(&other.name)
    }
}

/// Explains why no remaining voter could lead. `None`: one of them has a quorum of the cluster's `voters`.
pub(super) fn lost_quorum(voters: usize, remaining: &[RemainingVoter]) -> Option<String> {
    let sound: Vec<&RemainingVoter> = remaining.iter().filter(|voter| voter.defect().is_none()).collect();
    let mut causes: Vec<String> = remaining.iter().filter_map(RemainingVoter::defect).collect();
    let mut largest = 0;
    for voter in &sound {
        largest = largest.max(sound.iter().filter(|other| !voter.misses(other) && !other.misses(voter)).count());
        let missed = sound.iter().filter(|other| voter.misses(other));
        causes.extend(missed.map(|other| format!("{} cannot reach {}", voter.name, other.name)));
    }
    let quorum = voters / 2 + 1;
    causes.insert(0, format!("the quorum is {quorum}, and {largest} would remain"));
    (largest < quorum).then(|| causes.join("; "))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn voter(name: &str, unreachable: &[&str], impairment: Option<&str>) -> RemainingVoter {
        let unreachable = unreachable.iter().map(|name| (*name).to_owned()).collect();
        let health = MemberHealth { unreachable, impairment: impairment.map(str::to_owned), ..Default::default() };
        RemainingVoter { name: name.to_owned(), is_current: true, health }
    }

    #[test]
    fn voters_that_cannot_reach_each_other_form_no_quorum() {
        assert_eq!(lost_quorum(3, &[voter("c2", &["c1"], None), voter("c3", &[], None)]), None);
        let cut = lost_quorum(3, &[voter("c2", &["c3"], None), voter("c3", &[], None)]);
        assert_eq!(cut.unwrap(), "the quorum is 2, and 1 would remain; c2 cannot reach c3");
        assert_eq!(lost_quorum(5, &[voter("c2", &["c3"], None), voter("c3", &[], None), voter("c4", &[], None)]), None);
    }

    #[test]
    fn voter_with_a_full_disk_does_not_count() {
        let full = lost_quorum(3, &[voter("c2", &[], None), voter("c3", &[], Some("0 MiB left"))]);
        assert_eq!(full.unwrap(), "the quorum is 2, and 1 would remain; c3 has an alarm: 0 MiB left");
    }
}
