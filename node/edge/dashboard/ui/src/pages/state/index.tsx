import { useRoute } from '../../router';
import { KeyList } from './KeyList';
import { KeyPage } from './KeyPage';

export function StateSection() {
  const name = useRoute().segments[1];
  return name ? <KeyPage name={name} /> : <KeyList />;
}
