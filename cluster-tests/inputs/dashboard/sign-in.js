/** Submits the sign-in form, which the page must be showing, and waits until it is gone. */
exports.signIn = async (page, keyOrToken) => {
  // A handle, not a locator: the next page may show the form again, for the other kind of credential.
  const field = await page.getByLabel('Namespace key or admin token').elementHandle();
  await field.fill(keyOrToken);
  await field.press('Enter');
  await field.waitForElementState('hidden');
};
