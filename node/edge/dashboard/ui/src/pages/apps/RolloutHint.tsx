/** Says what saving a change does to an app. */
export function RolloutHint() {
  return 'The app restarts with this change. If it fails to start, the current version stays.';
}
