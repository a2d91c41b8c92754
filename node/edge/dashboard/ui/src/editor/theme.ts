import { HighlightStyle, syntaxHighlighting } from '@codemirror/language';
import { EditorView } from '@codemirror/view';
import { tags } from '@lezer/highlight';

const control = {
  background: 'var(--surface)',
  color: 'inherit',
  border: '1px solid var(--border-strong)',
  borderRadius: '4px',
};

/** Uses the page's CSS variables, which a shadow root inherits, so it follows the light and dark themes. */
export const theme = [
  EditorView.theme({
    '&': { height: '100%', fontSize: '13px' },
    '&.cm-focused': { outline: 'none' },
    '.cm-scroller': { fontFamily: 'var(--mono)', lineHeight: '1.6' },
    '.cm-content': { padding: '10px 0' },
    '.cm-gutters': { background: 'var(--surface)', color: 'var(--muted)', border: 'none', padding: '0 6px 0 8px' },
    '.cm-cursor': { borderLeftColor: 'var(--text)' },
    '.cm-activeLine': { background: 'none' },
    '&.cm-focused .cm-activeLine': { background: 'color-mix(in srgb, var(--text) 4%, transparent)' },
    '.cm-selectionBackground, &.cm-focused > .cm-scroller > .cm-selectionLayer .cm-selectionBackground': {
      background: 'color-mix(in srgb, var(--accent) 25%, transparent)',
    },
    '.cm-selectionMatch, .cm-searchMatch': { background: 'color-mix(in srgb, var(--plot-warning) 25%, transparent)' },
    '.cm-panels, .cm-tooltip': { background: 'var(--sunken)', color: 'var(--text)', borderColor: 'var(--border)' },
    '.cm-button, .cm-textfield': control,
  }),
  syntaxHighlighting(
    HighlightStyle.define([
      { tag: tags.keyword, color: 'var(--accent)' },
      { tag: [tags.string, tags.regexp], color: 'var(--success)' },
      { tag: [tags.number, tags.bool, tags.null], color: 'var(--warning)' },
      {
        tag: [tags.function(tags.variableName), tags.function(tags.propertyName), tags.className],
        color: 'var(--info)',
      },
      { tag: tags.comment, color: 'var(--muted)', fontStyle: 'italic' },
    ]),
  ),
];
