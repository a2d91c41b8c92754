//! The targets that get the cluster's problems.
//!
//! | request | response |
//! | --- | --- |
//! | `GET /notifications` | list of [`NotificationTarget`] |
//! | `POST /notifications/add` [`NewNotificationTarget`] | [`NotificationTarget`] |
//! | `POST /notifications/test`, `POST /notifications/remove` [`WhichNotificationTarget`] | [`NotificationTarget`] |

use actix_web::web::{Data, Json, ServiceConfig, get, post};
use whisp_admin_api::{NewNotificationTarget, NotificationTarget, WhichNotificationTarget};

use super::{AdminState, Answer};
use crate::notifications::operators;

pub(super) fn routes(config: &mut ServiceConfig) {
    config
        .route("/notifications", get().to(list))
        .route("/notifications/add", post().to(add))
        .route("/notifications/test", post().to(test))
        .route("/notifications/remove", post().to(remove));
}

async fn list(admin: Data<AdminState>) -> Answer<Vec<NotificationTarget>> {
    Ok(Json(admin.notifier.list(&operators()).await?))
}

async fn add(admin: Data<AdminState>, request: Json<NewNotificationTarget>) -> Answer<NotificationTarget> {
    Ok(Json(admin.notifier.add(&operators(), request.into_inner()).await?))
}

async fn test(admin: Data<AdminState>, request: Json<WhichNotificationTarget>) -> Answer<NotificationTarget> {
    Ok(Json(admin.notifier.test(&operators(), &request.name).await?))
}

async fn remove(admin: Data<AdminState>, request: Json<WhichNotificationTarget>) -> Answer<NotificationTarget> {
    Ok(Json(admin.notifier.remove(&operators(), &request.name).await?))
}
