//! Adapts a project's apps to a node that has no domains or sign-in, and whose containers share the machine's ports.
//! Starts their workers.

use std::{collections::BTreeSet, sync::Arc};

use protocol::app::{ANNOTATION, ingress::AppAccess};
use serde_json::json;
use whisp_client::{Client, DEFAULT_NAMESPACE, source::variable_files::VariableFiles};

use crate::{
    Project,
    bundle::processes,
    host,
    host_name::default_label,
    project::{Entity, Input, Spec},
    stage::StageChoice,
};

/// A Node.js module that moves a server from the port `FIXED` to `$PORT`. It has no spaces, as part of `NODE_OPTIONS`.
const MOVE_PORT: &str = "import{Server}from'node:net';const{listen}=Server.prototype;\
    Server.prototype.listen=function(...a){const[own]=[Number(process.env.PORT)];\
    if(a[0]==FIXED)a[0]=own;else{if(Object(a[0]).port==FIXED)a[0]={...a[0],port:own}}return(listen.apply(this,a))}";

pub(super) fn adapt(project: &mut Project) {
    // No other stage shares this node, so host names need no suffix.
    if let StageChoice::Chosen(stage) = &mut project.stage {
        stage.others.clear();
    }
    for entity in &mut project.entities {
        let Spec::Action(action) = &mut entity.spec else { continue };
        let Some(app) = &mut action.app else { continue };
        if let Some(hosts) = &mut app.hosts {
            hosts.retain(|host| !host.contains('.'));
            hosts.extend(hosts.is_empty().then(|| default_label(&entity.name)));
        }
        if let Some(bundle) = app.bundle.as_mut().map(Arc::make_mut) {
            // It gets the variables of `.env`, and a warning for any other file.
            bundle.variable_files = VariableFiles::default();
            // Nobody relies on this copy of the app, so the plan's warnings suffice.
            bundle.omissions.clear();
            bundle.source.temporary_data = true;
        }
        app.ingress.https_redirect = None;
        if app.ingress.access == Some(AppAccess::Team) {
            app.ingress.access = Some(AppAccess::Public);
            let text =
                "`whisp dev` has no sign-in, so this team app is open on this machine, and browsers have no identity";
            project.warnings.push(entity.at.problem(text.to_owned()));
        }
        if action.kind.starts_with("nodejs") {
            free_port(entity);
        } else if let Some(port) = entity.annotations.get(ANNOTATION).and_then(|app| app.get("port")) {
            let cause = format!("a new version cannot start while the previous one has port {port} of this machine");
            project.warnings.push(entity.at.problem(format!("{cause}; listen on $PORT to redeploy on save")));
        }
    }
}

/// A new version starts beside the previous one, so the two need different ports.
fn free_port(entity: &mut Entity) {
    let Some(port) = entity.annotations.get_mut(ANNOTATION).and_then(|app| app.as_object_mut()?.remove("port")) else {
        return;
    };
    let own = entity.parameters.get("NODE_OPTIONS").and_then(|input| input.value.as_str()).unwrap_or_default();
    let options = format!("--import=data:text/javascript,{} {own}", MOVE_PORT.replace("FIXED", &port.to_string()));
    entity.parameters.insert("NODE_OPTIONS".to_owned(), Input { value: options.into(), init: true });
}

/// The workers that have been scaled to 1, as app and name. The user may then scale them otherwise.
#[derive(Default)]
pub(super) struct StartedWorkers(BTreeSet<(String, String)>);

impl StartedWorkers {
    /// Starts one of each new worker of the deployed `project`. Returns a warning for each that the node refuses.
    pub fn start_new(&mut self, client: &Client, project: &Project) -> Vec<String> {
        let earlier = std::mem::take(&mut self.0);
        let mut warnings = Vec::new();
        for app in project.entities.iter().filter(|entity| entity.app().is_some()) {
            let route = host::route("scales", &host::name(DEFAULT_NAMESPACE, &app.name));
            for name in processes::of(&app.annotations).workers.into_keys() {
                let worker = (app.name.clone(), name.clone());
                if !earlier.contains(&worker)
                    && let Err(error) = client.put(&route, &json!({ "workers": { &name: 1 } }))
                {
                    warnings.push(format!("the worker `{name}` of {} does not run: {error}", app.name));
                    continue;
                }
                self.0.insert(worker);
            }
        }
        warnings
    }
}
