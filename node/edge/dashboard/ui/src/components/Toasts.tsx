import { Store, useStore } from '../store';
import { Icon } from './Icon';

const VISIBLE_MS = 4000;
const MAX_TOASTS = 3;

interface Toast {
  id: number;
  text: string;
  tone: 'success' | 'danger';
}

const toasts = new Store<Toast[]>([]);
let lastId = 0;

/** Confirms an operation briefly. An error that the user must act on belongs in a `Notice`. */
export function toast(text: string, tone: Toast['tone'] = 'success'): void {
  const id = ++lastId;
  toasts.set([...toasts.get(), { id, text, tone }].slice(-MAX_TOASTS));
  setTimeout(() => toasts.set(toasts.get().filter((shown) => shown.id !== id)), VISIBLE_MS);
}

export function Toasts() {
  return (
    <div className="toasts" aria-live="polite">
      {useStore(toasts).map(({ id, text, tone }) => (
        <div key={id} className={`toast tone-${tone}`}>
          <Icon name={tone === 'success' ? 'check' : 'alert'} />
          {text}
        </div>
      ))}
    </div>
  );
}
