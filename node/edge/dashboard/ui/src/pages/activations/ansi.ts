/** Turns a terminal's escape sequences into styled text. Colors map to the theme's, and backgrounds are left out. */

export interface Style {
  color?: string;
  bold?: boolean;
  dim?: boolean;
  italic?: boolean;
  underline?: boolean;
}

export interface Span {
  text: string;
  style: Style;
}

/** The text after this many spans of a line is plain. */
const MAX_SPANS = 200;
/** A control sequence with its parameters and final byte, a control string such as a link's target, or another escape. */
// eslint-disable-next-line no-control-regex
const ESCAPE = /\x1b(?:\[([0-?]*)[ -/]*([@-~])?|[\]PX^_][^\x07\x1b]*(?:\x07|\x1b\\)|[ -/]*[0-~]?)/g;
/** By ANSI number, whose bits are red, green and blue. Black and white would each vanish in one theme. */
const COLORS = ['gray', 'red', 'green', 'yellow', 'blue', 'magenta', 'cyan', 'white'];
const ATTRIBUTES: Record<number, Style> = {
  1: { bold: true },
  2: { dim: true },
  3: { italic: true },
  4: { underline: true },
  22: { bold: false, dim: false },
  23: { italic: false },
  24: { underline: false },
  39: { color: undefined },
};

/** Splits `line`, which begins in `style`. Also returns the style in which the next line begins. */
export function parseAnsi(line: string, style: Style): { spans: Span[]; style: Style } {
  const spans: Span[] = [];
  let rest = '';
  let position = 0;
  function takeUntil(end: number) {
    const text = line.slice(position, end);
    if (spans.length === MAX_SPANS) rest += text;
    else if (text) spans.push({ text, style });
  }
  for (const { 0: sequence, 1: parameters = '', 2: command, index } of line.matchAll(ESCAPE)) {
    takeUntil(index);
    position = index + sequence.length;
    if (command === 'm' && /^[\d;:]*$/.test(parameters)) style = restyle(style, parameters);
  }
  takeUntil(line.length);
  if (rest) spans.push({ text: rest, style: {} });
  return { spans, style };
}

export function classOf({ color, bold, dim, italic, underline }: Style): string | undefined {
  const names = [color ?? (dim && 'gray'), bold && 'bold', italic && 'italic', underline && 'underline'];
  return names.flatMap((name) => (name ? `ansi-${name}` : [])).join(' ') || undefined;
}

function restyle(style: Style, parameters: string): Style {
  const codes = parameters.split(';');
  for (let index = 0; index < codes.length; index++) {
    const [code = 0, ...details] = (codes[index] ?? '').split(':').map(Number);
    // A foreground, background or underline color has arguments: after colons, or as the next codes.
    if ([38, 48, 58].includes(code) && details.length === 0) {
      const count = Number(codes[index + 1]) === 5 ? 2 : 4;
      details.push(...codes.slice(index + 1, index + 1 + count).map(Number));
      index += count;
    }
    if (code === 0) style = {};
    else if (code === 38) style = { ...style, color: extendedColor(details) };
    else if (code === 4 && details[0] === 0) style = { ...style, underline: false };
    else if ((code >= 30 && code <= 37) || (code >= 90 && code <= 97)) style = { ...style, color: COLORS[code % 10] };
    else style = { ...style, ...ATTRIBUTES[code] };
  }
  return style;
}

/** The nearest of `COLORS` to one of the 256 (mode 5) or to an RGB color. */
function extendedColor([mode, ...values]: number[]): string | undefined {
  if (mode !== 5) return nearest(values.slice(-3));
  const [number = 0] = values;
  if (number < 16) return COLORS[number % 8];
  if (number >= 232) return 'gray';
  return nearest([36, 6, 1].map((step) => Math.floor((number - 16) / step) % 6));
}

function nearest(channels: number[]): string | undefined {
  const [low, high] = [Math.min(...channels), Math.max(...channels)];
  if (high - low <= high / 5) return 'gray';
  return COLORS[channels.reduce((bits, value, bit) => bits + (value > (low + high) / 2 ? 1 << bit : 0), 0)];
}
