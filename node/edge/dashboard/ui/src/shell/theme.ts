import { readStored, writeStored } from '../storage';
import { Store, useStore } from '../store';

export type Theme = 'system' | 'light' | 'dark';

const stored = readStored('localStorage', 'theme');
const theme = new Store<Theme>(stored === 'light' || stored === 'dark' ? stored : 'system');
document.documentElement.dataset.theme = theme.get();

const darkQuery = window.matchMedia('(prefers-color-scheme: dark)');
const prefersDark = new Store(darkQuery.matches);
darkQuery.addEventListener('change', () => prefersDark.set(darkQuery.matches));

export function useTheme(): Theme {
  return useStore(theme);
}

export function setTheme(next: Theme): void {
  document.documentElement.dataset.theme = next;
  writeStored('localStorage', 'theme', next === 'system' ? undefined : next);
  theme.set(next);
}

/** The scheme in effect, for drawing that CSS does not reach. */
export function useColorScheme(): 'light' | 'dark' {
  const chosen = useStore(theme);
  const system = useStore(prefersDark) ? 'dark' : 'light';
  return chosen === 'system' ? system : chosen;
}
