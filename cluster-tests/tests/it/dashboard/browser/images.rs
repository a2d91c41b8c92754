//! The Images tab in Chromium.

use cluster_tests::node::Options;
use serde_json::json;
use whisp_testkit::{
    oci::{Image, Layer},
    registry::Registry,
};

use crate::dashboard::{browser, start};

mod slow {
    use super::*;

    #[test]
    fn the_page_pulls_and_removes_an_image() {
        browser::test(|browser| {
            let Some(registry) = Registry::start() else { return };
            let image = Image::new(&["/missing"]).with_layer(Layer::default().file("a", ""));
            let reference = registry.push("openwhisk/java8action:nightly", &image);
            let config = format!(
                "dev = true\n[containers]\nprewarm = []\n[containers.docker]\nruntimes_registry = '{0}'\nuser_images_registry = '{0}'\n\
         [images]\nenabled = true\nkinds = ['java']\ninsecure_registries = ['{0}']",
                registry.address
            );
            let node = start(Options { config, ..Options::default() });
            browser.run(&node, "images.js", json!({ "reference": reference, "digest": image.manifest().digest }));
        });
    }
}
