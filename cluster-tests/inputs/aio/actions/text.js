// Required by the actions, so that the build has something to bundle.
exports.capitalize = (word) => word[0].toUpperCase() + word.slice(1);
