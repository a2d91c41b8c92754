// The Images tab of a development node whose kind java:8 runs in an image that is not cached yet.
const { controlsOf } = require('./controls');

require('./harness').run(async (context) => {
  const { page, open, input } = context;
  const { press, review, fill, submit, submitAndFail } = controlsOf(context);
  const row = page.getByRole('row').filter({ hasText: input.reference });

  await open('/cluster');
  await page.getByRole('tab', { name: 'Images' }).click();
  await row.filter({ hasText: 'java:8' }).getByText('Not yet').waitFor();

  await press('Pull image');
  await fill({ Image: 'absent:1' });
  await submitAndFail('manifest unknown');
  await fill({ Image: input.reference });
  await submit();
  await row.getByText(input.digest.slice(0, 19)).waitFor();
  await review('admin-images');

  await press(`Remove ${input.reference}`);
  await submit();
  await row.getByText('Not yet').waitFor();
});
