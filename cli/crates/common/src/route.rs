//! Draws the path of a request through the hypercube.

use hcube_api::cluster::PartitionRoute;
use hcube_api::label::Label;

/// The cube of eight peers. The first digit of a label is the x axis, the second the vertical, the third the depth.
const CUBE: [&str; 7] = [
    "       <011>-----------<111>",
    "        / |             / |",
    "    <010>-----------<110> |",
    "      |   |           |   |",
    "      | <001>---------|-<101>",
    "      | /             | /",
    "    <000>-----------<100>",
];

/// Describes a route. A hypercube of eight peers is drawn as a cube.
pub fn draw(route: &PartitionRoute, peers: u16) -> String {
    let mut text = format!(
        "{}, partition {}: slot {}, home {}, replicas {}\n",
        route.topic,
        route.partition,
        route.slot,
        route.home,
        joined(&route.replicas, " ")
    );
    match (&route.leader, route.path.as_slice()) {
        (Some(leader), [_, ..]) => {
            text.push_str(&format!("{}  (leader {leader})\n", hops(&route.path)));
        }
        _ => text.push_str("the partition has no leader at the moment\n"),
    }
    if peers == 8 {
        text.push('\n');
        text.push_str(&cube(route));
        text.push_str("\n\n[101] on the path   (101) other replica   *101* leader\n");
    }
    text
}

/// Formats `000 -> 100 -> 101`. A direct link, which is no edge of the hypercube, is `-direct->`.
fn hops(path: &[Label]) -> String {
    let mut text = path.first().map(Label::to_string).unwrap_or_default();
    for pair in path.windows(2) {
        let [from, to] = pair else { continue };
        let is_edge = (from.vertex().0 ^ to.vertex().0).is_power_of_two();
        text.push_str(&format!(" {} {to}", if is_edge { "->" } else { "-direct->" }));
    }
    text
}

fn cube(route: &PartitionRoute) -> String {
    let drawn = (0..8u16).fold(CUBE.join("\n"), |drawn, vertex| {
        let label = Label::new(hcube_core::ids::Vertex(vertex), 3);
        let marked = if route.leader.as_ref() == Some(&label) {
            format!("*{label}*")
        } else if route.path.contains(&label) {
            format!("[{label}]")
        } else if route.replicas.contains(&label) {
            format!("({label})")
        } else {
            format!(" {label} ")
        };
        drawn.replace(&format!("<{label}>"), &marked)
    });
    drawn.lines().map(str::trim_end).collect::<Vec<_>>().join("\n")
}

/// Joins labels.
pub fn joined(labels: &[Label], between: &str) -> String {
    labels.iter().map(Label::as_str).collect::<Vec<_>>().join(between)
}

#[cfg(test)]
mod tests {
    use hcube_core::ids::Slot;

    use super::*;

    fn route(path: &[&str], leader: Option<&str>) -> PartitionRoute {
        let label = |text: &&str| text.parse::<Label>().unwrap();
        PartitionRoute {
            topic: "quakes".parse().unwrap(),
            partition: 0,
            slot: Slot(37),
            home: label(&"101"),
            leader: leader.as_ref().map(label),
            replicas: ["101", "011", "110"].iter().map(label).collect(),
            path: path.iter().map(label).collect(),
        }
    }

    #[test]
    fn edges_and_direct_links_are_distinguished() {
        let text = draw(&route(&["000", "100", "101"], Some("101")), 8);
        assert!(text.contains("000 -> 100 -> 101  (leader 101)"), "{text}");
        assert!(draw(&route(&["000", "101"], Some("101")), 8).contains("000 -direct-> 101"));
        for marked in ["[000]", "[100]", "*101*", "(011)", "(110)", "- 111"] {
            assert!(text.contains(marked), "{marked} in\n{text}");
        }
        assert!(!text.contains('<'));
    }

    #[test]
    fn a_partition_without_leader_has_no_path() {
        let text = draw(&route(&[], None), 5);
        assert!(text.contains("no leader"));
        assert!(!text.contains("[101]"), "only the cube of eight is drawn");
    }

    #[test]
    fn the_cube_has_every_vertex_once() {
        let drawn = CUBE.join("\n");
        for vertex in 0..8 {
            assert_eq!(drawn.matches(&format!("<{vertex:03b}>")).count(), 1);
        }
    }
}
