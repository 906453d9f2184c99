//! `hcube cluster draw`: an SVG picture of the hypercube, with the route of a message to its leader.

use std::fmt::Write as _;

use anyhow::bail;
use hcube_api::cluster::{Cluster, MemberState, MemberSummary, PartitionRoute};
use hcube_api::label::Label;
use hcube_core::ids::Vertex;
use hcube_metadata::cube::Cube;

use crate::cluster::args::Theme;

/// Highest dimension with a readable picture: 16 peers.
const DIMENSION_MAX: u8 = 4;
/// Width of the picture.
const WIDTH: i32 = 640;
/// Radius of a vertex.
const RADIUS: i32 = 27;
/// Distance between a client and its peer.
const CLIENT_DISTANCE: i32 = 94;
/// Distance between the arrows of both directions of an edge.
const LANE: i32 = 11;
/// Space above and below the cube for captions.
const MARGIN: i32 = 56;
/// Height of the legend.
const LEGEND: i32 = 44;

/// Colours of a theme. The background is that of a page on GitHub, because edges end behind the vertices.
struct Palette {
    background: &'static str,
    text: &'static str,
    muted: &'static str,
    edge: &'static str,
    leader: &'static str,
    replica: &'static str,
    publish: &'static str,
    deliver: &'static str,
    down: &'static str,
}

const LIGHT: Palette = Palette {
    background: "#ffffff",
    text: "#1f2328",
    muted: "#59636e",
    edge: "#b7c0ca",
    leader: "#0969da",
    replica: "#ddf4ff",
    publish: "#e16f24",
    deliver: "#0969da",
    down: "#cf222e",
};

const DARK: Palette = Palette {
    background: "#0d1117",
    text: "#f0f6fc",
    muted: "#9198a1",
    edge: "#4b535d",
    leader: "#1f6feb",
    replica: "#10305c",
    publish: "#f0883e",
    deliver: "#4493f8",
    down: "#f85149",
};

type Point = (i32, i32);

/// Positions of the vertices for one number of dimensions.
struct Layout {
    /// Offset for each digit of a label, from the last digit to the first. Negative y is up.
    axes: &'static [Point],
    origin: Point,
    height: i32,
}

impl Layout {
    fn new(dimension: u8) -> anyhow::Result<Self> {
        let axes: &[Point] = match dimension {
            0 | 1 => &[(320, 0)],
            2 => &[(0, -200), (320, 0)],
            3 => &[(132, -96), (0, -200), (266, 0)],
            4 => &[(52, -58), (0, -150), (132, 0), (238, 38)],
            _ => bail!("only a hypercube of up to {} peers can be drawn", 1u16 << DIMENSION_MAX),
        };
        let axes = &axes[..usize::from(dimension)];
        let width: i32 = axes.iter().map(|axis| axis.0).sum();
        let above: i32 = axes.iter().map(|axis| axis.1.min(0)).sum();
        let below: i32 = axes.iter().map(|axis| axis.1.max(0)).sum();
        let origin = ((WIDTH - width) / 2, MARGIN - above);
        Ok(Self { axes, origin, height: MARGIN * 2 - above + below + LEGEND })
    }

    fn point(&self, label: &Label) -> Point {
        let digits = label.as_str().bytes().rev().zip(self.axes).filter(|(digit, _)| *digit == b'1');
        digits.fold(self.origin, |(x, y), (_, axis)| (x + axis.0, y + axis.1))
    }

    /// Whether a vertex is at the back of a cube, and drawn first.
    fn is_behind(&self, label: &Label) -> bool {
        self.axes.len() > 2 && label.as_str().ends_with('1')
    }

    /// Whether the edges of a vertex leave its upper side free for a caption.
    fn is_top(&self, label: &Label) -> bool {
        let digits = label.as_str().as_bytes();
        let vertical = if self.axes.len() > 2 { 1 } else { 0 };
        self.axes.len() > 1 && digits[digits.len() - 1 - vertical] == b'1'
    }
}

/// Draws the hypercube as an SVG document.
pub fn draw(cluster: &Cluster, route: Option<&PartitionRoute>, theme: Theme) -> anyhow::Result<String> {
    let colours = match theme {
        Theme::Light => &LIGHT,
        Theme::Dark => &DARK,
    };
    let picture = Picture { cluster, route, colours, layout: Layout::new(cluster.dimension)? };
    Ok(picture.render())
}

struct Picture<'c> {
    cluster: &'c Cluster,
    route: Option<&'c PartitionRoute>,
    colours: &'static Palette,
    layout: Layout,
}

impl Picture<'_> {
    fn render(&self) -> String {
        let height = self.layout.height;
        let mut svg = format!(
            "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {height}\" role=\"img\">\n\
             <title>{}</title>\n{}\n",
            self.summary(),
            self.style()
        );
        self.edges(&mut svg);
        if let Some(route) = self.route {
            self.arrows(&mut svg, route);
        }
        for member in &self.cluster.members {
            self.vertex(&mut svg, member);
        }
        self.legend(&mut svg);
        svg.push_str("</svg>\n");
        svg
    }

    fn style(&self) -> String {
        let Palette { background, text, muted, edge, leader, replica, publish, deliver, down } = self.colours;
        format!(
            "<style>\n\
             text{{font:14px system-ui,sans-serif;fill:{muted};text-anchor:middle}}\n\
             .id{{font:600 17px ui-monospace,monospace;fill:{text}}}\n\
             .key{{text-anchor:start}}\n\
             path{{stroke:{edge};stroke-width:2;fill:none}}\n\
             .halo{{stroke:{background};stroke-width:12}}\n\
             .cut{{stroke-dasharray:3 6}}\n\
             .publish{{stroke:{publish};stroke-width:3.5}}\n\
             .deliver{{stroke:{deliver};stroke-width:3.5}}\n\
             circle,rect{{fill:{background};stroke:{edge};stroke-width:2}}\n\
             .replica{{fill:{replica};stroke:{leader}}}\n\
             .leader{{fill:{leader};stroke:{leader}}}\n\
             .leader+.id{{fill:#fff}}\n\
             .down{{stroke:{down};stroke-dasharray:4 4}}\n\
             .down~text{{fill:{down}}}\n\
             .message{{fill:{publish};stroke:none}}\n\
             @media(prefers-reduced-motion:reduce){{.message{{display:none}}}}\n\
             </style>"
        )
    }

    /// Edges from back to front. A halo shows which one of two crossing edges is in front.
    fn edges(&self, svg: &mut String) {
        let mut edges: Vec<_> = self.cluster.edges.iter().collect();
        let in_front = |[a, b]: &[Label; 2]| !self.layout.is_behind(a) && !self.layout.is_behind(b);
        edges.sort_by_key(|edge| in_front(edge));
        for edge in edges {
            let [(x1, y1), (x2, y2)] = [&edge[0], &edge[1]].map(|label| self.layout.point(label));
            let line = format!("d=\"M{x1} {y1}L{x2} {y2}\"/>\n");
            if in_front(edge) {
                let _ = write!(svg, "<path class=\"halo\" {line}");
            }
            let class = if edge.iter().any(|label| self.is_down(label)) { "class=\"cut\" " } else { "" };
            let _ = write!(svg, "<path {class}{line}");
        }
    }

    /// The path of a message: from a client to the leader, and from there to the subscribers at all peers.
    fn arrows(&self, svg: &mut String, route: &PartitionRoute) {
        let (Some(first), Some(leader)) = (route.path.first(), &route.leader) else { return };
        let (x, y) = self.layout.point(first);
        let client = if x < WIDTH / 2 { x - CLIENT_DISTANCE } else { x + CLIENT_DISTANCE };
        let mut stops = vec![(client, y)];
        stops.extend(route.path.iter().map(|label| self.layout.point(label)));
        let hops = stops.windows(2).map(|pair| (pair[0], pair[1]));
        let mut arrows: Vec<Arrow> =
            (0..).zip(hops).map(|(step, (from, to))| Arrow::publish(step, from, to)).collect();
        let published = arrows.len();
        arrows.extend(self.deliveries(leader).into_iter().map(|(from, to, hops)| Arrow {
            from: self.layout.point(&from),
            to: self.layout.point(&to),
            step: published + hops,
            class: "deliver",
        }));
        let steps = arrows.iter().map(|arrow| arrow.step).max().unwrap_or(0) + 1;
        arrows.iter().for_each(|arrow| arrow.draw(svg));
        arrows.iter().for_each(|arrow| arrow.animate(svg, steps));
        let _ = writeln!(
            svg,
            "<rect x=\"{}\" y=\"{}\" width=\"50\" height=\"28\" rx=\"6\"/><text x=\"{client}\" \
             y=\"{}\">client</text>",
            client - 25,
            y - 14,
            y + 5
        );
    }

    /// The edges over which subscribers receive messages, with their distance from the leader.
    ///
    /// Peers forward waiting reads along the edges towards the leader and merge equal ones, so the way back is a tree.
    fn deliveries(&self, leader: &Label) -> Vec<(Label, Label, usize)> {
        let Ok(cube) = Cube::new(self.cluster.peers) else { return Vec::new() };
        let is_up = |vertex: Vertex| !self.is_down(&Label::new(vertex, self.cluster.dimension));
        let next_hop = |from: Vertex| {
            let straight = cube.next_hop(from, leader.vertex()).filter(|hop| is_up(*hop));
            straight.or_else(|| cube.detour(from, leader.vertex(), &[from], is_up))
        };
        let up = cube.vertices().filter(|vertex| *vertex != leader.vertex() && is_up(*vertex));
        up.filter_map(|vertex| {
            let hops = std::iter::successors(next_hop(vertex), |at| next_hop(*at));
            let distance =
                hops.take(usize::from(self.cluster.peers)).take_while(|at| *at != leader.vertex()).count();
            let label = |vertex| Label::new(vertex, self.cluster.dimension);
            Some((label(next_hop(vertex)?), label(vertex), distance))
        })
        .collect()
    }

    fn vertex(&self, svg: &mut String, member: &MemberSummary) {
        let (label, (x, y)) = (&member.label, self.layout.point(&member.label));
        let (class, caption) = match self.route {
            _ if self.is_down(label) => ("down", "down".to_owned()),
            Some(route) if route.leader.as_ref() == Some(label) => ("leader", "leader".to_owned()),
            Some(route) if route.replicas.contains(label) => ("replica", "replica".to_owned()),
            Some(_) => ("peer", String::new()),
            None => ("peer", format!("leads {}", self.cluster.led_by(label))),
        };
        let beside = if self.layout.is_top(label) { y - RADIUS - 9 } else { y + RADIUS + 19 };
        let _ = writeln!(
            svg,
            "<g><circle class=\"{class}\" cx=\"{x}\" cy=\"{y}\" r=\"{RADIUS}\"/>\
             <text class=\"id\" x=\"{x}\" y=\"{}\">{label}</text><text x=\"{x}\" y=\"{beside}\">{caption}</text></g>",
            y + 6
        );
    }

    fn legend(&self, svg: &mut String) {
        let y = self.layout.height - 20;
        if self.route.is_none() {
            let _ = writeln!(svg, "<text x=\"{}\" y=\"{y}\">{}</text>", WIDTH / 2, self.summary());
            return;
        }
        for (x, class, text) in [
            (44, "publish", "publish, through any peer"),
            (304, "deliver", "delivery to subscribers at every peer"),
        ] {
            let arrow = Arrow { from: (x, y - 5), to: (x + 30 + RADIUS, y - 5), step: 0, class };
            arrow.draw(svg);
            let _ = writeln!(svg, "<text class=\"key\" x=\"{}\" y=\"{y}\">{text}</text>", x + 38);
        }
    }

    /// The picture in one line, also for screen readers.
    fn summary(&self) -> String {
        let Cluster { peers, dimension, replication, slots, .. } = self.cluster;
        match self.route {
            Some(PartitionRoute { topic, partition, leader: Some(leader), .. }) => {
                format!(
                    "Path of a message in partition {partition} of {topic}, whose leader is peer {leader}"
                )
            }
            Some(PartitionRoute { topic, partition, .. }) => {
                format!("Partition {partition} of {topic} has no leader")
            }
            None => format!(
                "{peers} peers, {dimension} dimensions, {} slots with {replication} replicas",
                slots.len()
            ),
        }
    }

    fn is_down(&self, label: &Label) -> bool {
        self.cluster.members.iter().any(|member| member.label == *label && member.state == MemberState::Down)
    }
}

/// An arrow between two circles, with a moving message.
struct Arrow {
    from: Point,
    to: Point,
    /// When the message moves.
    step: usize,
    class: &'static str,
}

impl Arrow {
    /// Leaves room for a delivery in the opposite direction.
    fn publish(step: usize, from: Point, to: Point) -> Self {
        let lane = if step == 0 {
            (0, 0)
        } else {
            ((from.1 - to.1).signum() * LANE, (to.0 - from.0).signum() * LANE)
        };
        let shift = |(x, y): Point| (x + lane.0, y + lane.1);
        Self { from: shift(from), to: shift(to), step, class: "publish" }
    }

    /// Adds a message that moves along the arrow once in an animation of `steps` seconds.
    fn animate(&self, svg: &mut String, steps: usize) {
        let ((x, y), (dx, dy)) = (self.from, (self.to.0 - self.from.0, self.to.1 - self.from.1));
        let at = |step: usize| step as f64 / steps as f64;
        // Before and after its step, the message is hidden behind a circle.
        let _ = writeln!(
            svg,
            "<circle class=\"message\" cx=\"{x}\" cy=\"{y}\" r=\"7\"><animateMotion dur=\"{steps}s\" \
             repeatCount=\"indefinite\" calcMode=\"linear\" path=\"M0 0L{dx} {dy}\" keyPoints=\"0;0;1;1\" \
             keyTimes=\"0;{:.3};{:.3};1\"/></circle>",
            at(self.step),
            at(self.step + 1)
        );
    }

    fn draw(&self, svg: &mut String) {
        let (dx, dy) = (f64::from(self.to.0 - self.from.0), f64::from(self.to.1 - self.from.1));
        let length = dx.hypot(dy).max(1.0);
        let (ux, uy) = (dx / length, dy / length);
        // `before` is the distance to the circle at the end.
        let at = |before: f64, aside: f64| {
            let distance = f64::from(RADIUS) + before;
            let x = f64::from(self.to.0) - ux * distance - uy * aside;
            let y = f64::from(self.to.1) - uy * distance + ux * aside;
            format!("{x:.0} {y:.0}")
        };
        let Self { from: (x, y), class, .. } = self;
        let (tip, left, right) = (at(4.0, 0.0), at(15.0, 7.0), at(15.0, -7.0));
        let _ = writeln!(svg, "<path class=\"{class}\" d=\"M{x} {y}L{tip}M{left}L{tip}L{right}\"/>");
    }
}

#[cfg(test)]
mod tests {
    use hcube_core::ids::Slot;

    use super::*;
    use crate::cluster::tests::cluster;

    #[test]
    fn the_picture_shows_every_peer_and_the_route() {
        let route = PartitionRoute {
            topic: "quakes".parse().unwrap(),
            partition: 0,
            slot: Slot(0),
            home: Label::new(Vertex(1), 1),
            leader: Some(Label::new(Vertex(0), 1)),
            replicas: vec![Label::new(Vertex(0), 1)],
            path: vec![Label::new(Vertex(0), 1)],
        };
        let svg = draw(&cluster(), Some(&route), Theme::Dark).unwrap();
        for part in ["class=\"leader\"", "class=\"down\"", "animateMotion", "</svg>"] {
            assert!(svg.contains(part), "{part} in {svg}");
        }
        assert!(!draw(&cluster(), None, Theme::Light).unwrap().contains("animateMotion"));
    }

    #[test]
    fn large_hypercubes_are_rejected() {
        let large = Cluster { dimension: DIMENSION_MAX + 1, ..cluster() };
        assert!(draw(&large, None, Theme::Light).is_err());
    }
}
