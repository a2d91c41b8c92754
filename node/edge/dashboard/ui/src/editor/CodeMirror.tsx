import { autocompletion, closeBrackets, closeBracketsKeymap } from '@codemirror/autocomplete';
import { defaultKeymap, history, historyKeymap, indentWithTab } from '@codemirror/commands';
import { javascript } from '@codemirror/lang-javascript';
import { python } from '@codemirror/lang-python';
import { bracketMatching, indentOnInput, indentUnit } from '@codemirror/language';
import { highlightSelectionMatches, searchKeymap } from '@codemirror/search';
import { Annotation, EditorState, type Extension } from '@codemirror/state';
import {
  drawSelection,
  EditorView,
  highlightActiveLine,
  highlightSpecialChars,
  keymap,
  lineNumbers,
} from '@codemirror/view';
import { useEffect, useLayoutEffect, useRef } from 'react';

import { theme } from './theme';

export interface EditorProps {
  label: string;
  /** With LF line endings. */
  value: string;
  /** The action's kind, which selects the language. */
  kind: string;
  isReadOnly?: boolean;
  onChange: (value: string) => void;
  /** Called for Ctrl+S or Cmd+S. */
  onSave?: () => void;
}

/** Marks a change that came from the `value` property and must not be reported back. */
const fromProps = Annotation.define<true>();

export default function CodeMirror(props: EditorProps) {
  const { label, value, kind, isReadOnly = false } = props;
  const host = useRef<HTMLDivElement>(null);
  const view = useRef<EditorView>(undefined);
  const latest = useRef(props);
  useLayoutEffect(() => {
    latest.current = props;
  });

  useEffect(() => {
    // In a shadow root CodeMirror uses a constructed style sheet. In the document it adds a <style>, against the CSP.
    const root = host.current!.shadowRoot ?? host.current!.attachShadow({ mode: 'open' });
    const save = () => {
      latest.current.onSave?.();
      return true;
    };
    const created = new EditorView({
      root,
      parent: root,
      doc: latest.current.value,
      extensions: [
        lineNumbers(),
        highlightSpecialChars(),
        highlightActiveLine(),
        highlightSelectionMatches(),
        history(),
        drawSelection(),
        indentOnInput(),
        bracketMatching(),
        closeBrackets(),
        autocompletion(),
        keymap.of([
          { key: 'Mod-s', run: save },
          ...closeBracketsKeymap,
          ...defaultKeymap,
          ...searchKeymap,
          ...historyKeymap,
          indentWithTab,
        ]),
        language(kind),
        theme,
        EditorView.domEventHandlers({ beforeinput: typeOverSelection }),
        EditorState.readOnly.of(isReadOnly),
        EditorView.contentAttributes.of({ 'aria-label': label, tabindex: '0' }),
        EditorView.updateListener.of((update) => {
          const isEdit = update.docChanged && !update.transactions.some((change) => change.annotation(fromProps));
          if (isEdit) latest.current.onChange(update.state.doc.toString());
        }),
      ],
    });
    view.current = created;
    return () => created.destroy();
  }, [label, kind, isReadOnly]);

  useLayoutEffect(() => {
    const doc = view.current?.state.doc;
    if (!doc || doc.toString() === value) return;
    view.current?.dispatch({ changes: { from: 0, to: doc.length, insert: value }, annotations: fromProps.of(true) });
  }, [value]);

  return <div ref={host} />;
}

/** Left to itself, Chromium gives text typed over a selection a style attribute, which violates the CSP. */
function typeOverSelection({ inputType, data }: InputEvent, view: EditorView): boolean {
  const { state } = view;
  const { from, to, empty } = state.selection.main;
  if (inputType !== 'insertText' || !data || empty || state.readOnly) return false;
  const insert = () => state.update(state.replaceSelection(data), { userEvent: 'input.type', scrollIntoView: true });
  const isHandled = state.facet(EditorView.inputHandler).some((handler) => handler(view, from, to, data, insert));
  if (!isHandled) view.dispatch(insert());
  return true;
}

function language(kind: string): Extension {
  if (kind.startsWith('nodejs')) return javascript();
  if (kind.startsWith('python')) return [python(), indentUnit.of('    ')];
  return [];
}
