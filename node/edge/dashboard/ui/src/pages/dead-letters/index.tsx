/** Work that has used up its retries, at `#/dead-letters`. */
import { useRoute } from '../../router';
import { DeadLetterList } from './DeadLetterList';
import { DeadLetterPage } from './DeadLetterPage';

export function DeadLettersSection() {
  const [, id] = useRoute().segments;
  return id === undefined ? <DeadLetterList /> : <DeadLetterPage id={id} />;
}
