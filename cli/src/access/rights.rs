//! The options `--can` and `--topics`, which form pairs.

use anyhow::bail;
use clap::{ArgMatches, Args};
use hcube_api::accounts::TokenPatch;
use hcube_core::access::{Right, RightsChange, TopicPattern, TopicRights, rights_for, split_rights};

use crate::args::checked::FromRaw;
use crate::args::list::{item, verb};

#[derive(Debug, Clone, Args)]
pub struct RightsArgs {
    /// What the holder may do, separated by commas. create includes changing the retention, which deletes messages
    #[arg(long = "can", value_name = "VERBS", value_delimiter = ',', value_parser = verb())]
    verbs: Vec<Right>,
    /// Topics, separated by commas; a name that ends with '*' is a prefix
    #[arg(long, alias = "topic", value_name = "TOPICS", value_delimiter = ',', value_parser = item::<TopicPattern>)]
    topics: Vec<TopicPattern>,
}

/// Pairs of rights and their topics. Only a single pair can lack one of both.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RightPairs(pub Vec<(Vec<Right>, Vec<TopicPattern>)>);

impl FromRaw for RightPairs {
    type Raw = RightsArgs;

    fn from_raw(RightsArgs { verbs, topics }: RightsArgs, matches: &ArgMatches) -> Result<Self, String> {
        let places = |id, is_verb| matches.indices_of(id).into_iter().flatten().map(move |at| (at, is_verb));
        let mut places: Vec<_> = places("verbs", true).chain(places("topics", false)).collect();
        places.sort_unstable();
        let runs: Vec<_> = places.chunk_by(|one, next| one.1 == next.1).collect();
        // One of both options is in a single place, so it applies to all of the other one.
        if runs.len() < 4 {
            return Ok(Self(vec![(verbs, topics)]));
        }
        if runs.len() % 2 == 1 {
            return Err("--can and --topics do not form pairs; write `--can VERBS --topics TOPICS` for each group of topics".into());
        }
        let (mut verbs, mut topics) = (verbs.into_iter(), topics.into_iter());
        let pairs = runs.chunks(2).map(|pair| {
            let count = |is_verb| pair.concat().iter().filter(|place| place.1 == is_verb).count();
            (verbs.by_ref().take(count(true)).collect(), topics.by_ref().take(count(false)).collect())
        });
        Ok(Self(pairs.collect()))
    }
}

/// What `hcube token alter` does with its rights.
#[derive(Debug, Clone, Copy, Args)]
#[group(multiple = false)]
pub struct AlterMode {
    /// Add these rights to those that the token has
    #[arg(long)]
    add: bool,
    /// Remove these rights; --can alone removes them from all topics, and --topics alone removes all rights there
    #[arg(long)]
    remove: bool,
}

impl RightPairs {
    /// The rights of all pairs together.
    pub fn merged(&self) -> TopicRights {
        self.0.iter().fold(TopicRights::new(), |all, (rights, topics)| {
            RightsChange { add: rights_for(rights.iter().copied(), topics), ..RightsChange::default() }
                .apply(all)
        })
    }

    /// The change of a token that has the rights `before`. An option that is left out stays as the token has it.
    pub fn into_patch(mut self, mode: AlterMode, before: &TopicRights) -> anyhow::Result<TokenPatch> {
        let (rights, topics) = &mut self.0[0];
        if rights.is_empty() || topics.is_empty() {
            let rules = if mode.remove {
                vec![(Right::ALL.to_vec(), vec!["*".parse()?])]
            } else {
                split_rights(before)
            };
            let [(own_rights, own_topics)] = &rules[..] else {
                bail!("the rights of this token have different topics; give both --can and --topics");
            };
            if rights.is_empty() { rights.clone_from(own_rights) } else { topics.clone_from(own_topics) }
        }
        let rights = self.merged();
        let mut patch = TokenPatch::default();
        match mode {
            AlterMode { add: true, .. } => patch.add = rights,
            AlterMode { remove: true, .. } => patch.remove = rights,
            _ => patch.rights = Some(rights),
        }
        Ok(patch)
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::args::checked::Checked;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        pairs: Checked<RightPairs>,
    }

    fn rights(options: &str) -> Option<String> {
        let line = Line::try_parse_from(["hcube"].into_iter().chain(options.split(' '))).ok()?;
        Some(serde_json::to_string(&line.pairs.0.merged()).unwrap().replace('"', ""))
    }

    #[test]
    fn each_right_gets_the_topics_beside_it() {
        let both = "{publish:[a],subscribe:[a]}";
        for (options, expected) in [
            ("--can publish,subscribe --topics a", both),
            ("--can publish --can subscribe --topics a", both),
            ("--can publish --topics a --can subscribe", both),
            ("--topics a --can publish --topics b", "{publish:[a,b]}"),
            ("--can subscribe --topics a,b --can publish --topics c", "{publish:[c],subscribe:[a,b]}"),
            (
                "--topics a --can subscribe --topics b --can publish,subscribe",
                "{publish:[b],subscribe:[a,b]}",
            ),
        ] {
            assert_eq!(rights(options).as_deref(), Some(expected), "{options}");
        }
        assert_eq!(rights("--can publish --topics a --can create --topics b --can delete"), None);
    }
}
