import { EmptyState, Page } from '../../components';
import { links } from '../../links';
import { LogPanel } from './LogPanel';

export function LogsSection() {
  const empty = (
    <EmptyState icon="logs" title="Waiting for output">
      <p>
        Lines of apps and of long activations appear here as they are written. Those of short ones are in{' '}
        <a href={links.activations()}>their records</a>.
      </p>
    </EmptyState>
  );
  return (
    <Page title="Logs" description="The output of apps and running activations. A search also covers all records.">
      <LogPanel selection={{}} empty={empty} />
    </Page>
  );
}
