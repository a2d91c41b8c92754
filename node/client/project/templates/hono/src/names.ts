export function displayName(name?: string): string {
  return String(name ?? '').trim() || 'world';
}
