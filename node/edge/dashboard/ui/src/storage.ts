/** Web storage. Browsers can be set to deny it; values then last until the page is reloaded. */

type Area = 'sessionStorage' | 'localStorage';

export function readStored(area: Area, key: string): string | undefined {
  try {
    return window[area].getItem(`whisp.${key}`) ?? undefined;
  } catch {
    return undefined;
  }
}

export function writeStored(area: Area, key: string, value: string | undefined): void {
  try {
    if (value === undefined) window[area].removeItem(`whisp.${key}`);
    else window[area].setItem(`whisp.${key}`, value);
  } catch {
    // The caller also holds the value in memory.
  }
}
