/**
 * Compares a reading with the limit, which is an input of the trigger.
 * @param {{sensor: string, celsius: number, limit: number}} params
 * @returns {{alert: boolean}}
 */
function main({ sensor, celsius, limit }) {
  if (celsius > limit) console.log(`${sensor} is ${celsius - limit} degrees too warm`);
  return { alert: celsius > limit };
}
