import { lazy, Suspense } from 'react';

import { Loading } from '../components';
import type { EditorProps } from './CodeMirror';

const CodeMirror = lazy(() => import('./CodeMirror'));

/** The code editor. Its code is as large as the rest of the dashboard, so it is fetched on first use. */
export function Editor(props: EditorProps) {
  return (
    <div className="editor">
      <Suspense fallback={<Loading />}>
        <CodeMirror {...props} />
      </Suspense>
    </div>
  );
}
