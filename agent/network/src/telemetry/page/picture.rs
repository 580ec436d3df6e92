//! The mesh as a ring of nodes, with the nodes of a site side by side, and an arrow for each edge.

use super::Tone;
use super::sections::{edge_state, member_state};
use maud::{Html, html};
use pgaa_core::status::{EdgeRow, MemberReport, StatusReport};
use std::f64::consts::{FRAC_PI_2, TAU};
use std::fmt;

/// With more nodes only edges in trouble have an arrowhead, the matrix has the lags, and each site is named once.
const LABELLED_NODES_MAX: usize = 5;

/// The radius of the ring, and of a node.
const RING: f64 = 150.0;
const NODE: f64 = 17.0;

/// The height of a line of a label.
const LINE: f64 = 17.0;

/// Longer names are cut in the picture, characters.
const NAME_MAX: usize = 12;

#[derive(Clone, Copy)]
struct Point(f64, f64);

impl Point {
    fn polar(angle: f64, radius: f64) -> Point {
        Point(radius * angle.cos(), radius * angle.sin())
    }

    fn plus(self, other: Point) -> Point {
        Point(self.0 + other.0, self.1 + other.1)
    }
}

impl fmt::Display for Point {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.1} {:.1}", self.0, self.1)
    }
}

/// A member, and its angle on the ring.
type Placed<'a> = (&'a MemberReport, f64);

pub(super) fn draw_mesh(report: &StatusReport) -> Html {
    let mut members: Vec<&MemberReport> = report.members.iter().collect();
    members.sort_by_key(|member| &member.site);
    let step = TAU / members.len().max(1) as f64;
    let angles = (0..).map(|index| f64::from(index) * step - FRAC_PI_2);
    let ring: Vec<Placed<'_>> = members.into_iter().zip(angles).collect();
    let sites = || {
        ring.chunk_by(|a, b| a.0.site == b.0.site)
            .filter(|site| !site[0].0.site.is_empty())
    };
    let is_small = ring.len() <= LABELLED_NODES_MAX;
    let mut edges: Vec<&EdgeRow> = report.edges.iter().collect();
    edges.sort_by_key(|edge| edge_state(edge).0 != Tone::Good);
    html! {
        @if ring.is_empty() {
            p { "This node is " (report.node.state.label()) ", and in no cluster yet." }
        } @else {
            svg .mesh viewBox="-285 -230 570 440" role="img" aria-label="The nodes and their edges; the tables below have the same" {
                @for site in sites() { (draw_band(site, step)) }
                @for edge in edges { (draw_arrow(edge, &ring).unwrap_or_default()) }
                @for site in sites().filter(|_| !is_small) { (site_name(site)) }
                @for placed in &ring { (draw_node(*placed, report.home.mesh == Some(placed.0.node), is_small)) }
            }
        }
    }
}

fn shortened_name(name: &str) -> String {
    match name.char_indices().nth(NAME_MAX) {
        Some(_) => {
            let chars: Vec<char> = name.chars().collect();
            // Names of machines differ at their end.
            let (head, tail) = (
                &chars[..NAME_MAX / 2],
                &chars[chars.len() + 1 - NAME_MAX / 2..],
            );
            head.iter().chain(&['…']).chain(tail).collect()
        }
        None => name.to_owned(),
    }
}

/// The background of the nodes of one site.
fn draw_band(site: &[Placed<'_>], step: f64) -> Html {
    let first = site[0].1;
    let span = step * (site.len() - 1) as f64;
    let (start, middle, end) = (
        Point::polar(first, RING),
        Point::polar(first + span / 2.0, RING),
        Point::polar(first + span, RING),
    );
    html! { path .site d=(format!("M{start}h0A{RING} {RING} 0 0 1 {middle}A{RING} {RING} 0 0 1 {end}")) {} }
}

fn site_name(site: &[Placed<'_>]) -> Html {
    let middle = f64::midpoint(site[0].1, site[site.len() - 1].1);
    let at = Point::polar(middle, RING - 52.0);
    html! { text .site-name transform={ "translate(" (at.to_string()) ")" } { (shortened_name(&site[0].0.site)) } }
}

fn draw_arrow(edge: &EdgeRow, ring: &[Placed<'_>]) -> Option<Html> {
    let find = |node| ring.iter().find(|(member, _)| member.node == node);
    let ((provider, from), (subscriber, to)) = (find(edge.provider)?, find(edge.subscriber)?);
    let (from, to) = (Point::polar(*from, RING), Point::polar(*to, RING));
    let (angle, length) = (
        (to.1 - from.1).atan2(to.0 - from.0),
        (to.1 - from.1).hypot(to.0 - from.0),
    );
    let is_labelled = ring.len() <= LABELLED_NODES_MAX;
    // The two directions run side by side.
    let at = |along, aside| {
        from.plus(Point::polar(angle, along))
            .plus(Point::polar(angle + FRAC_PI_2, aside))
    };
    let lane = if is_labelled { 6.0 } else { 1.5 };
    let tip = length - NODE - 6.0;
    let (tone, state) = edge_state(edge);
    Some(html! {
        g class={ "edge " (tone.class()) } {
            title { (provider.name) " to " (subscriber.name) ": " (state) }
            path d=(format!("M{}L{}", at(NODE, lane), at(tip, lane))) {}
            @if is_labelled || matches!(tone, Tone::Odd | Tone::Bad) {
                path .head d=(format!("M{}L{}L{}Z", at(tip + 2.0, lane), at(tip - 7.0, lane - 4.0), at(tip - 7.0, lane + 4.0))) {}
            }
            @if is_labelled {
                text transform=(format!("translate({})", at(length * 0.66, 16.0 + 16.0 * angle.sin().abs()))) { (state) }
            }
        }
    })
}

fn draw_node((member, angle): Placed<'_>, is_home: bool, names_site: bool) -> Html {
    let (tone, state) = member_state(member);
    let anchor = match angle.cos() {
        cos if cos > 0.1 => "start",
        cos if cos < -0.1 => "end",
        _ => "middle",
    };
    let label = Point::polar(angle, NODE + 14.0);
    let site = (names_site && !member.site.is_empty()).then(|| shortened_name(&member.site));
    let notes = [
        site,
        is_home.then(|| "home".to_owned()),
        (tone != Tone::Good).then(|| state.clone()),
    ];
    let notes: Vec<String> = notes.into_iter().flatten().collect();
    // The lines grow away from the ring.
    let first_y = notes.len() as f64 * LINE * (angle.sin() - 1.0) / 2.0;
    html! {
        g class={ "node " (tone.class()) } transform=(format!("translate({})", Point::polar(angle, RING))) {
            title { (member.name) ": " (state) }
            @if is_home { circle .home r=(NODE + 4.0) {} }
            circle r=(NODE) {}
            text .sign { (tone.sign()) }
            g transform=(format!("translate({label})")) text-anchor=(anchor) {
                text .name y=(format!("{first_y:.0}")) { (shortened_name(&member.name)) }
                @for (line, note) in (1..).zip(&notes) {
                    text .note y=(format!("{:.0}", first_y + f64::from(line) * LINE)) { (note) }
                }
            }
        }
    }
}
