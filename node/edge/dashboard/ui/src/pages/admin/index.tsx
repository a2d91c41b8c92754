/** The pages for holders of an admin token. All of them render one polled overview. */
import { useRoute } from '../../router';
import { ClusterPage } from './ClusterPage';
import { NodePage } from './NodePage';

export function ClusterSection() {
  const [, id] = useRoute().segments;
  return id === undefined ? <ClusterPage /> : <NodePage id={id} />;
}
