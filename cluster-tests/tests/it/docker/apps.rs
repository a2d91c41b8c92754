//! Apps on the Docker backend.

use cluster_tests::apps::{roll_out, server};

use super::*;
use crate::apps::images::{check_image, compile_server};

mod slow {
    use super::*;

    #[test]
    fn an_image_runs_as_an_app_and_other_forms_are_refused() {
        let (Some(engine), Some(folder)) = (Engine::find(), compile_server()) else { return };
        let image = Image::compiled(engine, &folder.path().join("server"));
        let (mut node, _folder) = node(&image, "docker", &format!("local_images_prefix = \"{FOLDER}\""));
        check_image(&node, &image.name);
        let refused = roll_out(&node.api(), "folder", &server(&[])).expect(502);
        assert!(refused["error"].as_str().unwrap().contains("runs only apps that are images"), "{refused}");
        node.stop();
        assert_eq!(containers(engine, &node.data_dir()), [Value::Null; 0]);
    }
}
