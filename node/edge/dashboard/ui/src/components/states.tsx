/** What is shown in place of data, or above it. */
import type { ReactNode } from 'react';

import { hasStatus } from '../api/http';
import { Button } from './Button';
import { Icon, type IconName } from './Icon';

interface EmptyStateProps {
  icon?: IconName;
  title: string;
  /** What would appear here, and how to create it. */
  children?: ReactNode;
  /** A button or a `Command`. */
  action?: ReactNode;
}

export function EmptyState({ icon = 'search', title, children, action }: EmptyStateProps) {
  return (
    <div className="state">
      <span className="state-icon">
        <Icon name={icon} />
      </span>
      <p className="state-title">{title}</p>
      {children && <div className="muted">{children}</div>}
      {action && <div className="state-action">{action}</div>}
    </div>
  );
}

export function ErrorState({ error, onRetry }: { error: Error; onRetry?: () => void }) {
  if (hasStatus(error, 403)) {
    return (
      <div role="alert">
        <EmptyState icon="lock" title="Not allowed">
          {error.message}
        </EmptyState>
      </div>
    );
  }
  const title = hasStatus(error, 404)
    ? 'Not found'
    : hasStatus(error, 0)
      ? 'No connection'
      : 'This could not be loaded';
  const retry = onRetry && (
    <Button icon="refresh" onPress={onRetry}>
      Try again
    </Button>
  );
  return (
    <div className="failed" role="alert">
      <EmptyState icon="alert" title={title} action={retry}>
        {error.message}
      </EmptyState>
    </div>
  );
}

export function Loading({ children = 'Loading…' }: { children?: ReactNode }) {
  return (
    <div className="loading" role="status">
      <span className="spinner" />
      {children}
    </div>
  );
}

interface NoticeProps {
  tone?: 'info' | 'success' | 'warning' | 'danger';
  action?: ReactNode;
  children: ReactNode;
}

export function Notice({ tone = 'info', action, children }: NoticeProps) {
  const isProblem = tone === 'warning' || tone === 'danger';
  return (
    <div className={`notice tone-${tone}`} role={isProblem ? 'alert' : 'status'}>
      <Icon name={isProblem ? 'alert' : tone === 'success' ? 'check' : 'info'} />
      <div className="notice-text">{children}</div>
      {action && <div className="row">{action}</div>}
    </div>
  );
}

interface LoadedProps<T> {
  query: { data: T | undefined; error: Error | null; refetch: () => unknown };
  /** Shown for a 404 in place of the error. */
  missing?: ReactNode;
  children: (data: T) => ReactNode;
}

/** Renders a query's data, or its loading or error state. If a reload fails, the last data stays, with a warning. */
export function Loaded<T>({ query, missing, children }: LoadedProps<T>) {
  const { data, error } = query;
  if (missing && hasStatus(error, 404)) return missing;
  if (data === undefined) return error ? <ErrorState error={error} onRetry={() => query.refetch()} /> : <Loading />;
  return (
    <>
      {error && (
        <Notice tone="warning" action={<Button onPress={() => query.refetch()}>Try again</Button>}>
          This may be out of date. {error.message}
        </Notice>
      )}
      {children(data)}
    </>
  );
}
