//! Compares what the hosts have found in the bot's folders. Pure.

use std::collections::BTreeMap;

use apolo_base::model::FolderSigns;
use apolo_ports::api::CopiesView;

/// Adds the warnings. `folders` has each host's name.
pub(super) fn add_to(
    copies: &mut CopiesView,
    folders: &BTreeMap<&str, FolderSigns>,
    sources_differ: bool,
) {
    let changed = folders.iter().filter(|(_, folder)| folder.has_new_token);
    copies.token_changed_on = changed.map(|(name, _)| (*name).to_owned()).collect();
    if !copies.token_changed_on.is_empty() {
        copies.warnings.push(format!(
            "the token in .env has changed on {}: a node reads it only at its start, so restart the nodes",
            copies.token_changed_on.join(", ")
        ));
    }
    // Other sources have another build too.
    if !sources_differ {
        copies.warn_of_other_code(difference(
            folders,
            |folder| folder.packages,
            "installed packages",
            "install",
        ));
        copies.warn_of_other_code(difference(
            folders,
            |folder| folder.built,
            "built files",
            "build",
        ));
    }
}

fn difference(
    folders: &BTreeMap<&str, FolderSigns>,
    checksum: fn(&FolderSigns) -> Option<u32>,
    what: &str,
    verb: &str,
) -> Option<String> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for (name, checksum) in
        folders.iter().filter_map(|(name, folder)| Some((*name, checksum(folder)?)))
    {
        groups.entry(checksum).or_default().push(name);
    }
    let mut groups: Vec<_> = groups.values().map(|names| names.join(", ")).collect();
    groups.sort_unstable();
    (groups.len() > 1).then(|| {
        format!(
            "the bot's code differs between {} in its {what}: a copy runs the code that it finds, so {verb} on every machine",
            groups.join(" and ")
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_grouped_by_their_build_and_an_unknown_one_does_not_count() {
        let signs = |built| FolderSigns { built, packages: Some(1), has_new_token: false };
        let builds = [("a", Some(7)), ("b", Some(3)), ("c", Some(7)), ("d", None)];
        let mut copies = CopiesView::default();

        add_to(&mut copies, &builds.map(|(name, built)| (name, signs(built))).into(), false);

        let [only] = &copies.warnings[..] else { panic!("{:?}", copies.warnings) };
        assert!(only.contains("between a, c and b in its built files"), "{only}");
        assert_eq!(copies.code_differences, copies.warnings);
    }
}
