import { Component, type ReactNode } from 'react';

import { Button, EmptyState } from '../components';

/** Keeps the navigation usable if a page throws, as when the editor's file is gone after an upgrade of the node. */
export class ErrorBoundary extends Component<{ children: ReactNode }, { error?: unknown }> {
  override state: { error?: unknown } = {};

  static getDerivedStateFromError(error: unknown) {
    return { error };
  }

  override render() {
    if (!this.state.error) return this.props.children;
    const reload = <Button onPress={() => window.location.reload()}>Reload</Button>;
    return (
      <div className="failed" role="alert">
        <EmptyState icon="alert" title="This page could not be shown" action={reload}>
          {String(this.state.error)}
        </EmptyState>
      </div>
    );
  }
}
