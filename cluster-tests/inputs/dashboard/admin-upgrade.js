// The admin pages of a --dev node that was started on an older release's data.
require('./harness').run(async ({ page, open, screenshot }) => {
  await open('/cluster?tab=upgrade');
  await page.getByText('Unfinished upgrade: run whisp cluster finalize to enable level').waitFor();
  await page.getByRole('heading', { name: 'Feature level 7' }).waitFor();
  await screenshot('admin-unfinished-upgrade');
});
