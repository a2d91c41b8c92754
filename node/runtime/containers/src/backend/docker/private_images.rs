//! Keeps users from the images that only the node's registry credentials can pull.
//!
//! A namespace can read every file of an image that it runs. The check precedes the pull and the cache, and asks no
//! registry, because a cached image does not tell whether it is public.

use super::{credentials::Credentials, images::Image};
use crate::{backend::CreateError, config::SharedImages};

impl SharedImages {
    /// Refuses an image of a user's choice that is not shared, if the node has `credentials` for its registry.
    pub(in crate::backend) async fn admit(
        &self,
        image: &Image,
        credentials: Option<&Credentials>,
    ) -> Result<(), CreateError> {
        let Some(credentials) = credentials.filter(|_| image.is_users_choice() && !self.contains(&image.name)) else {
            return Ok(());
        };
        match credentials.of(&image.name).await {
            Ok(None) => Ok(()),
            Ok(Some(_)) => Err(CreateError::Developer(format!(
                "The image '{}' is in a registry to which the node logs in, and is not shared with users. An operator can \
                 add it to containers.docker.shared_private_images.",
                image.name
            ))),
            Err(error) => Err(CreateError::Platform(error.to_string())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::docker::ImageConfig;

    fn shared(entries: &[&str]) -> Result<SharedImages, String> {
        SharedImages::new(entries.iter().map(ToString::to_string).collect())
    }

    #[tokio::test]
    async fn a_registry_with_a_login_gives_users_only_what_is_shared() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, r#"{"auths": {"r.example": {}, "https://index.docker.io/v1/": {}}}"#).unwrap();
        let credentials = Credentials::open(file.path().to_owned()).await.unwrap();
        let names = ImageConfig { blackboxes: vec!["r.example/offered:1".to_owned()], ..ImageConfig::default() };
        let some = shared(&["r.example/team", "docker.io/library"]).unwrap();
        for (name, is_admitted) in [
            ("r.example/team:1", true),
            ("r.example/team/app", true),
            ("r.example/offered:1", true),
            ("alpine:3", true),
            ("other.example/secret", true),
            ("r.example/offered:2", false),
            ("r.example/teams/app", false),
            ("r.example/team/../secret", false),
            ("me/secret", false),
            ("index.docker.io/me/secret", false),
        ] {
            let image = names.of_blackbox(name);
            assert_eq!(some.admit(&image, Some(&credentials)).await.is_ok(), is_admitted, "{name}");
            assert!(shared(&["*"]).unwrap().admit(&image, Some(&credentials)).await.is_ok(), "{name}");
            assert!(some.admit(&image, None).await.is_ok(), "{name}");
        }
    }
}
