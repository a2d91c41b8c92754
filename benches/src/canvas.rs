//! Draws labelled horizontal bars as SVG.

const WIDTH: f64 = 1040.0;
pub(crate) const MARGIN: f64 = 20.0;
pub(crate) const LINE: f64 = 20.0;
const BAR_HEIGHT: f64 = 13.0;
/// Labels end here, and bars begin.
pub(crate) const AXIS: f64 = 470.0;
pub(crate) const BAR_WIDTH: f64 = 320.0;

// Okabe and Ito's palette, which readers with colour blindness can tell apart.
pub(crate) const BLUE: &str = "#0072b2";
pub(crate) const VERMILION: &str = "#d55e00";
pub(crate) const GREY: &str = "#999999";

/// SVG elements, added line by line from the top.
pub(crate) struct Canvas {
    elements: Vec<String>,
    /// The middle of the current line.
    pub y: f64,
}

impl Canvas {
    pub fn new() -> Self {
        Self { elements: Vec::new(), y: MARGIN }
    }

    pub fn is_empty(&self) -> bool {
        self.elements.is_empty()
    }

    pub fn heading(&mut self, text: &str) {
        self.text(MARGIN, r#"font-size="14" font-weight="bold""#, text);
        self.y += LINE * 1.2;
    }

    pub fn label(&mut self, text: &str) {
        self.text(AXIS - 8.0, r#"text-anchor="end""#, text);
    }

    pub fn text(&mut self, x: f64, attributes: &str, text: &str) {
        let text = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
        self.elements.push(format!(r#"<text x="{x:.1}" y="{:.1}" {attributes}>{text}</text>"#, self.y + 4.0));
    }

    pub fn bar(&mut self, from: f64, to: f64, colour: &str) {
        self.rectangle(from.min(to), (to - from).abs(), BAR_HEIGHT, colour);
    }

    pub fn gridline(&mut self, x: f64, colour: &str) {
        self.rectangle(x - 0.5, 1.0, LINE, colour);
    }

    fn rectangle(&mut self, x: f64, width: f64, height: f64, colour: &str) {
        let y = self.y - height / 2.0;
        self.elements
            .push(format!(r#"<rect x="{x:.1}" y="{y:.1}" width="{width:.1}" height="{height}" fill="{colour}"/>"#));
    }

    /// The background is opaque so that the text is readable on a dark page.
    pub fn finish(self) -> String {
        let (height, elements) = (self.y.ceil(), self.elements.join("\n"));
        format!(
            r#"<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}" font-family="Helvetica, Arial, sans-serif" font-size="12">
<title>Whisp benchmark results</title>
<rect width="100%" height="100%" fill="white"/>
{elements}
</svg>
"#
        )
    }
}
