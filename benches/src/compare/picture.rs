//! Picture of a comparison: for each row a bar for each server, as long as its figure in relation to the longest of the row. Rates come
//! first, where longer is better; then times and sizes, where shorter is better.

use anyhow::Result;
use plotters::coord::Shift;
use plotters::prelude::*;

use super::report::{Figures, Report, Row};
use super::scenarios;
use crate::report::{milliseconds, ratio};
use crate::servers::Maker;

const WIDTH: u32 = 940;
const LEFT: i32 = 16;
const BARS_LEFT: i32 = 300;
const BAR_LENGTH_MAX: f64 = 360.0;
const BAR_HEIGHT: i32 = 12;
const GAP_HEIGHT: i32 = 12;
const TITLE_HEIGHT: i32 = 34;
const GREY: RGBColor = RGBColor(51, 65, 85);

type Picture<'a> = DrawingArea<SVGBackend<'a>, Shift>;

/// One row: for each server its figure and the text beside the bar; `None` where there is no figure.
struct Bars {
    title: String,
    bars: Vec<Option<(f64, String)>>,
}

fn color(maker: Maker) -> RGBColor {
    match maker {
        Maker::Conclave => RGBColor(29, 78, 216),
        Maker::Baseline => RGBColor(125, 166, 245),
        Maker::Openbao => RGBColor(180, 83, 9),
        Maker::Etcd => RGBColor(100, 116, 139),
    }
}

/// Draws the report as an SVG with a white background.
pub(super) fn draw(report: &Report) -> Result<String> {
    let (rates, costs) = (rates(report), costs(report));
    let row_height = BAR_HEIGHT * report.servers.len() as i32 + GAP_HEIGHT;
    let height = 4 * TITLE_HEIGHT + row_height * (rates.len() + costs.len()) as i32;
    let mut svg = String::new();
    let picture = SVGBackend::with_string(&mut svg, (WIDTH, height as u32)).into_drawing_area();
    picture.fill(&WHITE)?;
    write(&picture, (LEFT, 12), 18, BLACK, "Three nodes, one machine, one run")?;
    for (number, server) in report.servers.iter().enumerate() {
        let version = format!("{} ({})", server.maker.name(), server.version);
        write(&picture, (BARS_LEFT + 210 * number as i32, 15), 14, color(server.maker), &version)?;
    }
    let mut top = TITLE_HEIGHT;
    let costs_title = format!("With {} secrets of 256 B (shorter is better)", report.secrets);
    for (title, rows) in [("Answers per second (longer is better)", rates), (&costs_title, costs)] {
        write(&picture, (LEFT, top + 8), 18, BLACK, title)?;
        top += TITLE_HEIGHT;
        for row in rows {
            draw_row(&picture, &row, report, top)?;
            top += row_height;
        }
    }
    let origin = format!("{}; by `cargo run --release -p benches -- compare`; each row has its own scale", report.began);
    write(&picture, (LEFT, top + 8), 12, GREY, &origin)?;
    picture.present()?;
    drop(picture);
    Ok(svg)
}

fn draw_row(picture: &Picture<'_>, row: &Bars, report: &Report, top: i32) -> Result<()> {
    write(picture, (LEFT, top + BAR_HEIGHT * (row.bars.len() as i32 - 1) / 2), 14, BLACK, &row.title)?;
    let longest = row.bars.iter().flatten().map(|(figure, _)| *figure).fold(f64::MIN_POSITIVE, f64::max);
    for (number, (server, bar)) in report.servers.iter().zip(&row.bars).enumerate() {
        let y = top + BAR_HEIGHT * number as i32;
        let (figure, text) = bar.as_ref().map_or((0.0, "no figure"), |(figure, text)| (*figure, text));
        let right = BARS_LEFT + (figure / longest * BAR_LENGTH_MAX).ceil() as i32;
        picture.draw(&Rectangle::new([(BARS_LEFT, y), (right, y + BAR_HEIGHT - 2)], color(server.maker).filled()))?;
        write(picture, (right + 6, y), 12, GREY, text)?;
    }
    Ok(())
}

fn write(picture: &Picture<'_>, place: (i32, i32), size: i32, color: RGBColor, text: &str) -> Result<()> {
    Ok(picture.draw(&Text::new(text, place, ("sans-serif", size).into_font().color(&color)))?)
}

fn rates(report: &Report) -> Vec<Bars> {
    let row = |row: &Row| {
        let ours = row.figures.first().and_then(Option::as_ref);
        let bar = |(at, figures): (usize, &Option<Figures>)| {
            let figures = figures.as_ref()?;
            let mut text = format!("{:.0}/s, p99 {} ms", figures.rate, milliseconds(figures.latency_seconds.p99));
            if let (Some(ours), true) = (ours, at > 0) {
                // Where all get as many requests, only latency tells them apart.
                let compared = match row.cell.rate {
                    None => format!("; ours {} times", ratio(ours.rate, figures.rate)),
                    Some(_) => format!("; p99 {} times ours", ratio(figures.latency_seconds.p99, ours.latency_seconds.p99)),
                };
                text.push_str(&compared);
            }
            Some((figures.rate, text))
        };
        Bars { title: row.cell.title(), bars: row.figures.iter().enumerate().map(bar).collect() }
    };
    report.rows.iter().map(row).collect()
}

fn costs(report: &Report) -> Vec<Bars> {
    let rows = scenarios::rows(&report.servers, &report.scenarios);
    rows.into_iter()
        .map(|row| Bars {
            title: row.what.to_owned(),
            bars: row.cells.into_iter().map(|cell| cell.map(|(shown, figure)| (figure, shown))).collect(),
        })
        .collect()
}
