//! Draws the screen of `hcube top`.

use std::time::{Duration, Instant};

use hcube_api::cluster::{Cluster, MemberState};
use hcube_cli_common::output::grouped;
use ratatui::Frame;
use ratatui::buffer::Buffer;
use ratatui::layout::{Constraint, Layout, Rect};
use ratatui::style::{Style, Stylize as _};
use ratatui::text::{Line, Span};
use ratatui::widgets::{Paragraph, RenderDirection, Sparkline, Widget as _, Wrap};

use super::help;
use super::measurements::Measurements;
use super::screen::{Prompt, ScreenState};
use super::style::{ACCENT, BAD, DIM, HEADING, of_tone};
use super::table::{ColumnKind, Tone, ViewTable};
use super::tables::{groups_of, rate_text, table_of};
use super::view::View;
use super::{cube, table};
use crate::cluster::summary;
use crate::topics::group::about;

/// Smallest height with space around the table.
const ROOMY: u16 = 12;
/// Smallest width of the peers beside the cube.
const PEERS_WIDTH: u16 = 46;
/// Smallest height of the tables below the main one.
const PANEL_HEIGHT: u16 = 3;
/// Smallest number of lines of these tables, if there is a chart below them.
const PANEL_ROWS: u16 = 8;
/// Height of the chart with its heading.
const CHART_HEIGHT: u16 = 9;
/// Age from which on the screen says how old its data is.
const OLD: Duration = Duration::from_secs(5);

/// Draws the screen.
pub fn draw(frame: &mut Frame, state: &ScreenState, data: &Measurements, now: Instant) {
    let area = frame.area();
    let buffer = frame.buffer_mut();
    let gap = u16::from(area.height >= ROOMY);
    let status = status(data, now);
    let lines = if status.width() > usize::from(inset(area).width) { 1 + gap } else { 1 };
    let [top, sentence, _, body, _, footer] = Layout::vertical([
        Constraint::Length(gap),
        Constraint::Length(lines),
        Constraint::Length(gap),
        Constraint::Fill(1),
        Constraint::Length(gap),
        Constraint::Length(gap),
    ])
    .areas(area);
    title(state, data, top, buffer);
    Paragraph::new(status).wrap(Wrap { trim: true }).render(inset(sentence), buffer);
    if data.cluster.is_some() {
        view(state, data, now, inset(body), buffer);
    }
    keys(state, footer, buffer);
    if state.shows_help {
        help::draw(&state.table(data).0, area, buffer);
    }
}

/// Leaves a free column at both sides.
fn inset(area: Rect) -> Rect {
    Rect { x: area.x + area.width.min(1), width: area.width.saturating_sub(2), ..area }
}

/// The name of the current view among all of them, and the rate of the hypercube.
fn title(state: &ScreenState, data: &Measurements, area: Rect, buffer: &mut Buffer) {
    let section = state.current().view.section();
    let mut spans = vec![Span::styled(" hcube ", HEADING)];
    for view in View::ALL {
        let style = if view == section { ACCENT.bold().underlined() } else { DIM };
        spans.extend([Span::raw("  "), Span::styled(view.to_string(), style)]);
    }
    Line::from(spans).render(area, buffer);
    if data.failure.is_some() {
        return;
    }
    let rate = format!("{} messages/s ", rate_text(data.per_second()));
    let trend =
        data.history.sparkline(usize::from(area.width).saturating_sub(60).min(40), data.history.max());
    let line = Line::from(vec![Span::styled(trend, ACCENT), Span::raw(" "), Span::styled(rate, HEADING)]);
    if line.width() + 36 < usize::from(area.width) {
        line.right_aligned().render(area, buffer);
    }
}

/// The state of the hypercube in a sentence, or why it is unknown.
fn status(data: &Measurements, now: Instant) -> Line<'static> {
    let age = data.responded_at.map(|at| now.saturating_duration_since(at));
    match (&data.cluster, &data.failure) {
        (Some(_), Some(_)) => {
            let age = about(age.unwrap_or_default().as_secs());
            Line::styled(format!("× no peer responds; this is the state of {age} ago"), BAD)
        }
        (None, Some(reason)) => Line::styled(format!("× no peer responds: {reason}"), BAD),
        (Some(_), None) if age.is_some_and(|age| age >= OLD) => {
            let age = about(age.unwrap_or_default().as_secs());
            Line::styled(format!("× no response for {age}"), BAD)
        }
        (Some(cluster), None) => {
            let (mark, tone) = health(cluster);
            let style = if tone == Tone::Plain { Style::new().green() } else { of_tone(tone) };
            Line::from(vec![Span::styled(mark, style), Span::raw(" "), Span::raw(summary(cluster))])
        }
        (None, None) => Line::styled("connecting", DIM),
    }
}

fn health(cluster: &Cluster) -> (&'static str, Tone) {
    let is_down = cluster.members.iter().any(|member| member.state == MemberState::Down);
    if is_down || cluster.slots.iter().any(|slot| slot.leader.is_none()) {
        ("×", Tone::Bad)
    } else if cluster.rebalance.moving + cluster.rebalance.waiting > 0 {
        ("●", Tone::Busy)
    } else {
        ("●", Tone::Plain)
    }
}

fn view(state: &ScreenState, data: &Measurements, now: Instant, area: Rect, buffer: &mut Buffer) {
    let (table, selected) = state.table(data);
    let rows = u16::try_from(table.rows.len().max(1)).unwrap_or(u16::MAX);
    match &state.current().view {
        View::Peers => {
            let Some(cluster) = &data.cluster else { return };
            let beside = Rect { width: area.width.saturating_sub(PEERS_WIDTH), ..area };
            let cube = cube::size(cluster, beside);
            let height = (rows + 1).max(cube.map_or(0, |(_, height)| height + 1)).min(area.height);
            let [main, _, panels] = split(area, height);
            let (left, right) = match cube {
                Some((width, height)) => {
                    // The cube is in the middle, as high as the peers beside it.
                    let top = main.y + 1 + (main.height.saturating_sub(1 + height)) / 2;
                    (Some(Rect { x: main.x, y: top, width, height }), width + 4)
                }
                None => (None, 0),
            };
            let main = Rect { x: main.x + right, width: main.width.saturating_sub(right), ..main };
            if let Some(cube_area) = left {
                let peer = table.rows.get(selected).map(|row| &row.view);
                let label = if let Some(View::Peer(label)) = peer { Some(label) } else { None };
                cube::draw(cluster, label, cube_area, buffer);
            }
            render(&table, Some(selected), main, buffer);
            summaries(cluster, data, panels, buffer);
        }
        current => {
            let [heading, area] = Layout::vertical([Constraint::Length(2), Constraint::Fill(1)]).areas(area);
            Line::from(heading_of(state, &table, data, now)).render(heading, buffer);
            let groups = if let View::Topic(topic) = current { Some(groups_of(topic, data)) } else { None };
            let Some(mut groups) = groups.filter(|groups| !groups.rows.is_empty()) else {
                return render(&table, Some(selected), area, buffer);
            };
            groups.sort_by_rank();
            let below =
                u16::try_from(groups.rows.len()).unwrap_or(u16::MAX).saturating_add(2).min(area.height / 3);
            let [main, _, panel] = split(area, (rows + 1).min(area.height - below));
            render(&table, Some(selected), main, buffer);
            render(&groups, None, panel, buffer);
        }
    }
}

/// Splits an area into one with this height, a free line and the rest.
fn split(area: Rect, height: u16) -> [Rect; 3] {
    Layout::vertical([Constraint::Length(height), Constraint::Length(1), Constraint::Fill(1)]).areas(area)
}

/// The busiest topics, and beside them the slots that are moving or the slowest groups. Large screens also have a chart.
fn summaries(cluster: &Cluster, data: &Measurements, area: Rect, buffer: &mut Buffer) {
    if area.height < PANEL_HEIGHT {
        return;
    }
    let topics = table_of(&View::Topics, data).only(&["topic", "messages/s", ""]);
    let second = if cluster.rebalance.moving > 0 {
        table_of(&View::Slots, data).only(&["slot", "state", "leader", "arriving", "leaving"])
    } else {
        table_of(&View::Groups, data).only(&["group", "topic", "lag", "behind", "caught up"])
    };
    let rows = u16::try_from(topics.rows.len().max(second.rows.len())).unwrap_or(u16::MAX).saturating_add(1);
    let [tables, _, rest] = split(area, rows.min(area.height.saturating_sub(CHART_HEIGHT).max(PANEL_ROWS)));
    let [left, _, right] =
        Layout::horizontal([Constraint::Fill(1), Constraint::Length(3), Constraint::Fill(1)]).areas(tables);
    for (mut table, area) in [(topics, left), (second, right)] {
        table.sort_by_rank();
        render(&table, None, area, buffer);
    }
    if rest.height + 1 >= CHART_HEIGHT && data.history.max() > 0.0 {
        chart(data, rest, buffer);
    }
}

/// The rate of the hypercube over the last minutes.
fn chart(data: &Measurements, area: Rect, buffer: &mut Buffer) {
    let [heading, bars] = Layout::vertical([Constraint::Length(1), Constraint::Fill(1)]).areas(area);
    let most = format!("  messages/s, up to {}", rate_text(data.history.max()));
    Line::styled(most, DIM).render(heading, buffer);
    let rates: Vec<u64> = data.history.iter().rev().map(|rate| rate.round() as u64).collect();
    let chart = Sparkline::default().data(rates).direction(RenderDirection::RightToLeft).style(ACCENT);
    chart.render(Rect { x: bars.x + 2, width: bars.width.saturating_sub(2), ..bars }, buffer);
}

/// The name of the view, and what its table leaves out.
fn heading_of(
    state: &ScreenState,
    table: &ViewTable,
    data: &Measurements,
    now: Instant,
) -> Vec<Span<'static>> {
    let current = state.current();
    let mut notes = vec![grouped(table.rows.len() as u64)];
    if !current.filter.is_empty() {
        notes.push(format!("with {:?}", current.filter));
    }
    if state.by_name {
        notes.push("by name".into());
    }
    let (unmeasured, age) = data.groups_coverage(now);
    if unmeasured > 0 {
        notes.push(format!("groups of {} topics not measured yet", grouped(unmeasured as u64)));
    } else if age > 2 * OLD && data.failure.is_none() {
        notes.push(format!("groups measured every {}", about(age.as_secs())));
    }
    vec![
        Span::styled(current.view.to_string(), ACCENT.bold()),
        Span::raw("  "),
        Span::styled(notes.join(", "), DIM),
    ]
}

/// Draws a table. If the rows do not fit, those around the selected one are visible.
fn render(table: &ViewTable, selected: Option<usize>, area: Rect, buffer: &mut Buffer) {
    if area.is_empty() {
        return;
    }
    let widths = table.widths(usize::from(area.width).saturating_sub(table::MARK));
    let cells = |texts: &mut dyn Iterator<Item = (&str, Style)>| {
        let shown = texts.zip(table.columns.iter().zip(&widths)).filter(|(_, (_, width))| **width > 0);
        let spans = shown.flat_map(|((text, style), (column, width))| {
            let text = align(text, *width, column.kind);
            let style = if column.kind == ColumnKind::Trend { ACCENT } else { style };
            [Span::styled(text, style), Span::raw("  ")]
        });
        spans.collect::<Vec<_>>()
    };
    let heading = cells(&mut table.columns.iter().map(|column| (column.title, HEADING)));
    let mut lines = vec![Line::from([vec![Span::raw("  ")], heading].concat())];
    let height = usize::from(area.height) - 1;
    let first = selected.unwrap_or(0).saturating_sub(height / 2).min(table.rows.len().saturating_sub(height));
    for (index, row) in table.rows.iter().enumerate().skip(first).take(height) {
        let is_selected = selected == Some(index);
        let mark = if is_selected { Span::styled("▌ ", ACCENT) } else { Span::raw("  ") };
        let row = cells(&mut row.cells.iter().map(|cell| (cell.text.as_str(), of_tone(cell.tone))));
        let line = Line::from([vec![mark], row].concat());
        lines.push(if is_selected { line.bold() } else { line });
    }
    if table.rows.is_empty() {
        lines = vec![Line::styled(format!("  {}", table.if_empty), DIM)];
    }
    Paragraph::new(lines).render(area, buffer);
}

/// Fits a text into a column.
fn align(text: &str, width: usize, kind: ColumnKind) -> String {
    let length = text.chars().count();
    match kind {
        ColumnKind::Trend => {
            let newest: String = text.chars().skip(length.saturating_sub(width)).collect();
            format!("{newest:>width$}")
        }
        _ if length > width => text.chars().take(width.saturating_sub(1)).chain(['…']).collect(),
        ColumnKind::Number => format!("{text:>width$}"),
        ColumnKind::Text => format!("{text:<width$}"),
    }
}

/// What the user is typing, or the most important keys.
fn keys(state: &ScreenState, area: Rect, buffer: &mut Buffer) {
    let line = match (&state.prompt, &state.message) {
        (Some(Prompt::View(text)), _) => Line::from(vec![
            Span::styled(format!(" :{text}█"), ACCENT),
            Span::styled("  peers, topics, groups, slots, or q to leave", DIM),
        ]),
        (Some(Prompt::Filter), _) => Line::from(vec![
            Span::styled(format!(" /{}█", state.current().filter), ACCENT),
            Span::styled("  Enter keeps the filter, Esc removes it", DIM),
        ]),
        (None, Some(message)) => Line::styled(format!(" {message}"), BAD),
        (None, None) => help::footer(),
    };
    line.render(area, buffer);
}
