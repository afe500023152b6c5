//! The tabs of `pinion top`, and what its keys do.

use super::{pictures, tables};
use pinion_console::text;
use pinion_store::view::model::View;
use ratatui::Frame;
use ratatui::layout::Constraint::{Fill, Length};
use ratatui::layout::{Layout, Rect};
use ratatui::style::{Color, Style, Stylize as _};
use ratatui::termion::event::Key;
use ratatui::text::Line;
use ratatui::widgets::{Block, BorderType, Padding, Paragraph, Wrap};

/// From this width on, the overview has two columns.
const WIDE: u16 = 120;
/// From this height on, it has tables too.
const TALL: u16 = 28;
/// The height of its table of clients, with the border and the heading.
const CLIENTS_HEIGHT: u16 = 6;
/// Lines that Page Up and Page Down scroll.
const PAGE: usize = 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Tab {
    Overview,
    Cores,
    Heat,
    Regions,
    Calls,
    Status,
    Clients,
    Txns,
}

const TABS: [Tab; 8] = [
    Tab::Overview,
    Tab::Cores,
    Tab::Heat,
    Tab::Regions,
    Tab::Calls,
    Tab::Status,
    Tab::Clients,
    Tab::Txns,
];

pub(super) struct Screen {
    view: View,
    /// Why the view is outdated, if it is.
    failure: Option<String>,
    tab: Tab,
    scroll: usize,
    is_paused: bool,
}

impl Screen {
    pub(super) fn new(view: View) -> Self {
        Self { view, failure: None, tab: Tab::Overview, scroll: 0, is_paused: false }
    }

    pub(super) fn update(&mut self, view: anyhow::Result<View>) {
        match view {
            _ if self.is_paused => {}
            Ok(view) => (self.view, self.failure) = (view, None),
            Err(error) => self.failure = Some(text::name(&format!("{error:#}"))),
        }
    }

    pub(super) fn press(&mut self, key: Key) {
        match key {
            Key::Char(digit @ '1'..='8') => self.open(digit as usize - '1' as usize),
            Key::Char('\t') | Key::Right => self.open(self.tab as usize + 1),
            Key::BackTab | Key::Left => self.open(self.tab as usize + TABS.len() - 1),
            Key::Down | Key::Char('j') => self.scroll += 1,
            Key::Up | Key::Char('k') => self.scroll = self.scroll.saturating_sub(1),
            Key::PageDown => self.scroll += PAGE,
            Key::PageUp => self.scroll = self.scroll.saturating_sub(PAGE),
            Key::Home => self.scroll = 0,
            Key::Char('p' | ' ') => self.is_paused = !self.is_paused,
            _ => {}
        }
    }

    fn open(&mut self, tab: usize) {
        (self.tab, self.scroll) = (TABS[tab % TABS.len()], 0);
    }

    pub(super) fn draw(&mut self, frame: &mut Frame) {
        let header = self.header();
        let heights = [Length(height(header.len())), Fill(1), Length(1)];
        let [top, body, bottom] = Layout::vertical(heights).areas(frame.area());
        frame.render_widget(Paragraph::new(header), top);
        frame.render_widget(self.footer(bottom.width), bottom);
        let (view, scroll) = (&self.view, &mut self.scroll);
        match self.tab {
            Tab::Overview => overview(frame, body, view, scroll),
            Tab::Cores => cores(frame, body, view, scroll),
            Tab::Heat => heat(frame, body, view),
            Tab::Regions => regions(frame, body, view, scroll),
            Tab::Clients => clients(frame, body, view, scroll),
            Tab::Txns => transactions(frame, body, view, scroll),
            Tab::Calls => {
                let heights = [Fill(1), Length(height(view.kinds.len() + 3))];
                let [upper, lower] = Layout::vertical(heights).areas(body);
                charts(frame, upper, view);
                table(frame, lower, "Calls", &tables::calls(view), scroll);
            }
            Tab::Status => {
                let [upper, lower] = Layout::vertical([Fill(1); 2]).areas(body);
                let status = Paragraph::new(view.status.join("\n")).wrap(Wrap { trim: false });
                let inner = panel(frame, upper, "Cluster status");
                frame.render_widget(status, inner);
                table(frame, lower, "Operators", &tables::operators(view), scroll);
            }
        }
        if !*pictures::HAS_COLORS {
            let area = frame.area();
            frame.buffer_mut().set_style(area, Style::new().fg(Color::Reset));
        }
    }

    fn header(&self) -> Vec<Line<'static>> {
        let health = match self.view.is_well {
            _ if self.failure.is_some() => "● no answer".red(),
            _ if self.is_paused => "● paused".into(),
            true => "● healthy".green(),
            false => "● needs attention: see Status".yellow(),
        };
        let cluster = format!("  cluster {}", self.view.cluster).dim();
        let mut lines = vec![vec![" Pinion  ".bold(), health, cluster].into()];
        for figures in tables::headlines(&self.view) {
            let spans = |(name, value)| [format!(" {name} ").dim(), format!("{value:<7} ").bold()];
            lines.push(figures.into_iter().flat_map(spans).collect());
        }
        match &self.failure {
            Some(why) => lines.push(format!(" These figures are outdated: {why}").red().into()),
            None => {
                lines.extend(self.view.notices.iter().map(|it| format!(" {it}").yellow().into()));
            }
        }
        lines
    }

    fn footer(&self, width: u16) -> Line<'static> {
        let (gap, keys) =
            if width >= WIDE { (" ", "  ↑↓  p pause  q quit") } else { ("", " q quit") };
        let tabs = TABS.iter().zip(1..).map(|(tab, key)| {
            let name = format!("{gap}{key} {tab:?} ");
            if *tab == self.tab { name.reversed() } else { name.into() }
        });
        tabs.chain([keys.dim()]).collect()
    }
}

fn overview(frame: &mut Frame, area: Rect, view: &View, scroll: &mut usize) {
    let lines: usize = view.stores.iter().map(|store| 1 + store.cores.len()).sum();
    let tables_height = if area.height >= TALL { area.height / 4 } else { 0 };
    let clients_height = if area.height >= TALL { CLIENTS_HEIGHT } else { 0 };
    let pictures_height = area.height - tables_height - clients_height;
    let cores_height = height(lines + 2).min(pictures_height.div_ceil(2));
    let heights = [Length(cores_height), Fill(1), Length(tables_height), Length(clients_height)];
    let [upper, middle, lower, lowest] = Layout::vertical(heights).areas(area);
    let side = if area.width >= WIDE { area.width / 5 * 2 } else { 0 };
    let columns = Layout::horizontal([Fill(1), Length(side)]);
    cores(frame, upper, view, scroll);
    let [left, right] = columns.areas(middle);
    heat(frame, left, view);
    charts(frame, right, view);
    let [left, right] = columns.areas(lower);
    regions(frame, left, view, &mut 0);
    table(frame, right, "Operators", &tables::operators(view), &mut 0);
    clients(frame, lowest, view, &mut 0);
}

fn clients(frame: &mut Frame, area: Rect, view: &View, scroll: &mut usize) {
    let title = format!("Busiest clients, of {}", view.client_count);
    table(frame, area, &title, &tables::clients(view), scroll);
}

fn cores(frame: &mut Frame, area: Rect, view: &View, scroll: &mut usize) {
    let inner = panel(frame, area, "Stores, cores and the regions that they lead");
    scrolled(frame, inner, pictures::cores(view, inner.width.into()), scroll);
}

fn heat(frame: &mut Frame, area: Rect, view: &View) {
    let (span, max) = (view.span_seconds, view.heat.max);
    let inner =
        panel(frame, area, &format!("Key range over {span} s, up to {max:.0} operations/s"));
    let lines = pictures::heat(view, inner.width.into(), inner.height.into());
    frame.render_widget(Paragraph::new(lines), inner);
}

fn regions(frame: &mut Frame, area: Rect, view: &View, scroll: &mut usize) {
    let text = tables::regions(view, *scroll + usize::from(area.height));
    table(frame, area, "Busiest regions", &text, scroll);
}

fn charts(frame: &mut Frame, area: Rect, view: &View) {
    let [upper, lower] = Layout::vertical([Fill(1); 2]).areas(area);
    let width = border().inner(area).width.into();
    let (chart, max) = pictures::chart(view, width, |point| Some(point.reads + point.writes));
    let inner = panel(frame, upper, &format!("Calls a second, up to {}", tables::rate(max)));
    frame.render_widget(chart.cyan(), inner);
    let (chart, max) = pictures::chart(view, width, |point| Some(point.latency_us?.p99));
    let inner = panel(frame, lower, &format!("p99, up to {}", tables::micros(max)));
    frame.render_widget(chart.magenta(), inner);
}

fn transactions(frame: &mut Frame, area: Rect, view: &View, scroll: &mut usize) {
    let keys_height = height(view.contended_keys.len() + 3).min(area.height / 3);
    let heights = [Length(4), Fill(1), Fill(1), Length(keys_height)];
    let [rates, upper, middle, lower] = Layout::vertical(heights).areas(area);
    table(frame, rates, "Transactions", &tables::transactions(view), &mut 0);
    let [left, right] = Layout::horizontal([Fill(1); 2]).areas(upper);
    let width = border().inner(left).width.into();
    let (chart, max) = pictures::chart(view, width, |point| Some(point.transactions?.commits));
    let inner = panel(frame, left, &format!("Commits a second, up to {}", tables::rate(max)));
    frame.render_widget(chart.cyan(), inner);
    let (chart, max) = pictures::chart(view, width, |point| Some(point.transactions?.conflicts));
    let inner = panel(frame, right, &format!("Conflicts a second, up to {}", tables::rate(max)));
    frame.render_widget(chart.yellow(), inner);
    let width = border().inner(middle).width.into();
    let (chart, max) = pictures::chart(view, width, |it| Some(it.transactions?.latency_us?.p99));
    let title = format!("p99 of whole transactions, up to {}", tables::micros(max));
    let inner = panel(frame, middle, &title);
    frame.render_widget(chart.magenta(), inner);
    let title = "Most contended keys of the last minutes";
    table(frame, lower, title, &tables::contended_keys(view), scroll);
}

/// Draws a table whose heading does not scroll.
fn table(frame: &mut Frame, area: Rect, title: &str, text: &str, scroll: &mut usize) {
    let [heading, rows] = Layout::vertical([Length(1), Fill(1)]).areas(panel(frame, area, title));
    let mut lines = text.lines().map(Line::from);
    frame.render_widget(lines.next().unwrap_or_default().dim(), heading);
    scrolled(frame, rows, lines.collect(), scroll);
}

fn scrolled(frame: &mut Frame, area: Rect, mut lines: Vec<Line>, scroll: &mut usize) {
    *scroll = (*scroll).min(lines.len().saturating_sub(area.height.into()));
    frame.render_widget(Paragraph::new(lines.split_off(*scroll)), area);
}

/// Draws a border, and returns the area within it.
fn panel(frame: &mut Frame, area: Rect, title: &str) -> Rect {
    frame.render_widget(border().title(format!(" {title} ").fg(Color::Reset).bold()), area);
    border().inner(area)
}

fn border() -> Block<'static> {
    let block = Block::bordered().border_type(BorderType::Rounded);
    block.border_style(Color::DarkGray).padding(Padding::horizontal(1))
}

fn height(lines: usize) -> u16 {
    u16::try_from(lines).unwrap_or(u16::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinion_store::view::model::{
        Client, ContendedKey, Core, Heat, HeatRow, Load, Point, Region, Store,
    };
    use ratatui::Terminal;
    use ratatui::backend::TestBackend;
    use ratatui::buffer::Cell;

    fn screen() -> Screen {
        let region = |id: u32| Region {
            id: id.into(),
            store: Some(1),
            load: Some(Load { busy: f64::from(id) / 1e4, ..Load::default() }),
            ..Region::default()
        };
        let start = Some("raw:".to_owned());
        let row = HeatRow { zone: "raw", start, first_region: None, last_region: None };
        Screen::new(View {
            stores: vec![Store { id: 1, cores: vec![Core::default(); 40], ..Store::default() }],
            regions: (0..10_000).map(region).collect(),
            clients: vec![Client {
                name: Some("n".repeat(64)),
                calls_per_s: 4711,
                ..Client::default()
            }],
            contended_keys: vec![ContendedKey {
                key: Some("txn:dir".to_owned()),
                ..ContendedKey::default()
            }],
            region_busy_max: 1.0,
            span_seconds: 30.0,
            timeline: vec![Point {
                ago: 0.0,
                seconds: 9.0,
                reads: 0.0,
                writes: 0.0,
                latency_us: None,
                transactions: None,
            }],
            heat: Heat { rows: vec![row], columns: vec![vec![Some(1.0)]], max: 1.0 },
            ..View::default()
        })
    }

    fn drawn(screen: &mut Screen, width: u16, height: u16) -> String {
        let mut terminal = Terminal::new(TestBackend::new(width, height)).unwrap();
        terminal.draw(|frame| screen.draw(frame)).unwrap();
        terminal.backend().buffer().content.iter().map(Cell::symbol).collect()
    }

    #[test]
    fn every_tab_is_drawn_at_any_size() {
        let mut screen = screen();
        for expected in [
            "10000 led",
            "core 12",
            "raw:",
            "9999 ",
            "p99, up to -",
            "not known",
            "nn...  4711",
            "txn:dir",
        ] {
            for (width, height) in [(0, 0), (1, 1), (5, 40), (130, 4), (200, 60)] {
                drawn(&mut screen, width, height);
            }
            let text = drawn(&mut screen, 80, 24);
            assert!(text.contains(expected) && text.contains("q quit"), "{text}");
            screen.press(Key::Right);
        }
    }

    #[test]
    fn scrolling_stops_at_the_last_line_and_a_failure_is_shown() {
        let mut screen = screen();
        (0..9).for_each(|_| screen.press(Key::PageDown));
        screen.update(Err(anyhow::anyhow!("gone\x1b[2J")));
        let text = drawn(&mut screen, 80, 24);
        assert!(text.contains("core 39") && text.contains(r"outdated: gone\x1b[2J"), "{text}");
    }
}
