import { LinkButton, Page } from '../../components';
import { links } from '../../links';
import { useRoute } from '../../router';
import { ActivationList } from './ActivationList';
import { ActivationPage } from './ActivationPage';
import { ActiveList } from './ActiveList';
import { DelayedList } from './DelayedList';
import { OrderingKeyList } from './OrderingKeyList';

/** The last segments of the pages of active activations and ordering keys, which no ID can equal. */
const ACTIVE = 'active';
const KEYS = 'keys';

export function ActivationsSection() {
  const id = useRoute().segments[1];
  if (id === ACTIVE) {
    return (
      <Page
        title="Queued and running"
        parents={[{ label: 'Activations', href: links.activations() }]}
        description="Activations that have not ended, oldest first."
      >
        <ActiveList />
        <DelayedList />
      </Page>
    );
  }
  if (id === KEYS) {
    return (
      <Page
        title="Ordering keys"
        parents={[{ label: 'Activations', href: links.activations() }]}
        description="Each key waits for its oldest activation. Cancel that one to skip it and let the key continue."
      >
        <OrderingKeyList />
      </Page>
    );
  }
  if (id) return <ActivationPage id={id} />;
  return (
    <Page
      title="Activations"
      description="The records of calls and fired triggers, newest first."
      actions={
        <>
          <LinkButton href={links.orderingKeys()}>Ordering keys</LinkButton>
          <LinkButton href={links.activation(ACTIVE)}>Queued and running</LinkButton>
        </>
      }
    >
      <ActivationList />
    </Page>
  );
}
