import { useQuery } from '@tanstack/react-query';
import { useEffect, useRef } from 'react';

import { configQuery } from '../api/queries';
import { useSession } from '../api/session';
import { callback } from '../api/sso';
import { EmptyState, ErrorState, LinkButton, Loading, Page } from '../components';
import { Toasts } from '../components/Toasts';
import { href, useRoute } from '../router';
import { useStore } from '../store';
import { ErrorBoundary } from './ErrorBoundary';
import { SECTIONS, type Section } from './sections';
import { Brand, Sidebar } from './Sidebar';
import { SignIn } from './SignIn';
import { SsoCallback } from './Sso';

export function App() {
  const config = useQuery(configQuery);
  const { key, adminToken, notice } = useSession();
  const sso = useStore(callback);
  // A development node has new credentials after a restart.
  const { refetch } = config;
  const mayRenew = Boolean(notice && config.data?.dev);
  useEffect(() => {
    if (mayRenew) void refetch();
  }, [mayRenew, refetch]);

  if (!config.data) {
    return (
      <main className="centered">
        {config.error ? <ErrorState error={config.error} onRetry={() => config.refetch()} /> : <Loading />}
      </main>
    );
  }
  if (sso || (!key && !adminToken)) {
    return (
      <main className="centered">
        <Brand />
        {sso ? <SsoCallback {...sso} /> : <SignIn title="Sign in" />}
      </main>
    );
  }
  return <Shell />;
}

function Shell() {
  const { segments } = useRoute();
  const session = useSession();
  const path = segments.join('/');
  const section = SECTIONS.find(({ paths }) => paths.includes(segments[0] ?? ''));

  // As after a page load, a new page starts at its top, and Tab continues from there.
  const main = useRef<HTMLElement>(null);
  useEffect(() => {
    window.scrollTo(0, 0);
    if (!main.current?.contains(document.activeElement)) main.current?.focus({ preventScroll: true });
  }, [path]);

  useEffect(() => {
    window.addEventListener('keydown', focusSearchOnSlash);
    return () => window.removeEventListener('keydown', focusSearchOnSlash);
  }, []);

  return (
    <div className="shell">
      <button className="button primary skip" onClick={() => main.current?.focus()}>
        Skip to content
      </button>
      <Sidebar current={section} />
      <main ref={main} tabIndex={-1}>
        <ErrorBoundary key={`${session.namespace}/${path}`}>
          <Content section={section} path={path} />
        </ErrorBoundary>
      </main>
      <Toasts />
    </div>
  );
}

function Content({ section, path }: { section?: Section; path: string }) {
  const session = useSession();
  if (path === 'sign-in') return <SignIn title="Use another key or token" />;
  if (!section) {
    return (
      <Page title="Page not found">
        <EmptyState
          title="There is no page at this address"
          action={<LinkButton href={href([])}>Go to the overview</LinkButton>}
        />
      </Page>
    );
  }
  if (!session[section.needs]) {
    return (
      <SignIn
        title={`This page needs ${section.needs === 'key' ? 'a namespace key' : 'an admin token'}`}
        needs={section.needs}
      />
    );
  }
  return <section.component />;
}

function focusSearchOnSlash(event: KeyboardEvent): void {
  // The composed path reaches into the editor's shadow root.
  const target = event.composedPath()[0];
  if (event.key !== '/' || event.ctrlKey || event.metaKey || !(target instanceof HTMLElement)) return;
  if (target.isContentEditable || target.closest('input, textarea, [role$=dialog]')) return;
  const search = document.querySelector<HTMLElement>('main input[type=search]');
  if (!search) return;
  event.preventDefault();
  search.focus();
}
