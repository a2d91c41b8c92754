import { EmptyState, Page } from '../../components';
import { LogPanel } from './LogPanel';

export function LogsSection() {
  const empty = (
    <EmptyState icon="logs" title="Waiting for output">
      What functions and apps write to stdout and stderr appears here.
    </EmptyState>
  );
  return (
    <Page title="Logs" description="The newest output of functions and apps. A search goes further back.">
      <LogPanel selection={{}} empty={empty} />
    </Page>
  );
}
