/**
 * Compares a reading with the limit, which is a parameter of the trigger.
 * @param {{sensor: string, celsius: number, limit: number}} params
 * @returns {{alert: string | null}}
 */
function main({ sensor, celsius, limit }) {
  return { alert: celsius > limit ? `${sensor} is ${celsius - limit} degrees too warm` : null };
}
