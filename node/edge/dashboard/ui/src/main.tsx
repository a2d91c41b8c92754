/**
 * The dashboard's entry point.
 *
 * - `api/`: credentials, requests, cached queries and the API's types
 * - `components/`: what pages are built from
 * - `editor/`: the code editor, loaded on first use
 * - `pages/`: one directory for each section of the navigation
 * - `shell/`: navigation, sign-in and the theme
 *
 * The CSP forbids inline styles and HTML from strings, so users' text can only be rendered as text.
 */
import 'uplot/dist/uPlot.min.css';
import './styles/base.css';
import './styles/shell.css';
import './styles/controls.css';
import './styles/content.css';
import './styles/data.css';

import { QueryClientProvider } from '@tanstack/react-query';
import { I18nProvider } from 'react-aria-components/I18nProvider';
import { createRoot } from 'react-dom/client';

import { queryClient } from './api/queries';
import { resumeSignIn } from './api/sso';
import { App } from './shell/App';

resumeSignIn();
createRoot(document.getElementById('root')!).render(
  <I18nProvider locale="en-US">
    <QueryClientProvider client={queryClient}>
      <App />
    </QueryClientProvider>
  </I18nProvider>,
);
