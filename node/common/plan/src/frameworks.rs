//! The frameworks that providers recognize. Within a language, the first row that matches wins.

pub(crate) mod javascript;

use protocol::app::Form;

pub(crate) struct Framework {
    /// The provider's name.
    pub language: &'static str,
    /// As its makers write it.
    pub name: &'static str,
    /// The dependency that reveals it.
    pub package: &'static str,
    pub serving: Serving,
}

/// How an app of a framework runs in production, unless the project configures something else.
pub(crate) enum Serving {
    Built(javascript::WebBuild),
    /// The server listens on the port in a Java system property.
    PortProperty(&'static str),
    Python(PythonFramework),
}

/// Python frameworks are recognized in the source, because many projects list no dependencies.
pub(crate) struct PythonFramework {
    /// What the app's module imports.
    pub module: &'static str,
    /// The call that makes the app's object, or any text of the script that is the app.
    pub sign: &'static str,
    pub start: PythonStart,
    /// What follows the object's name in the entry.
    pub attribute: &'static str,
    /// Whether the sign is enough, without the import.
    pub is_unmistakable: bool,
    /// Whether it keeps sessions in memory.
    pub is_sticky: bool,
}

#[derive(Clone, Copy)]
pub(crate) enum PythonStart {
    Object(Form),
    /// `FILE` stands for the script.
    Command(&'static str),
}

const FRAMEWORKS: &[Framework] = &[
    python("FastAPI", "fastapi", asgi("fastapi", "FastAPI(").unmistakable()),
    python("Starlette", "starlette", asgi("starlette", "Starlette(").unmistakable()),
    python("Litestar", "litestar", asgi("litestar", "Litestar(").unmistakable()),
    python("Quart", "quart", asgi("quart", "Quart(").unmistakable()),
    python("Django", "django", asgi("django", "get_asgi_application(").unmistakable()),
    python("Django", "django", wsgi("django", "get_wsgi_application(").unmistakable()),
    python("Flask", "flask", wsgi("flask", "Flask(").unmistakable()),
    python("Bottle", "bottle", wsgi("bottle", "Bottle(").unmistakable()),
    python("Bottle", "bottle", wsgi("bottle", "default_app(")),
    python("Django Channels", "channels", asgi("channels", "ProtocolTypeRouter(").unmistakable()),
    python("FastHTML", "python-fasthtml", asgi("fasthtml", "fast_app(")),
    python("FastHTML", "python-fasthtml", asgi("fasthtml", "FastHTML(")),
    python("Sanic", "sanic", asgi("sanic", "Sanic(")),
    python("Falcon", "falcon", asgi("falcon", "asgi.App(")),
    python("Falcon", "falcon", wsgi("falcon", "falcon.App(")),
    python("APIFlask", "apiflask", wsgi("apiflask", "APIFlask(")),
    python("Shiny", "shiny", asgi("shiny", "App(").sticky()),
    python("Dash", "dash", PythonFramework { attribute: ".server", ..wsgi("dash", "Dash(") }),
    python("Streamlit", "streamlit", script("streamlit", "", STREAMLIT).sticky()),
    python("Gradio", "gradio", script("gradio", ".launch(", "env GRADIO_SERVER_PORT=$PORT python FILE").sticky()),
    python("Chainlit", "chainlit", script("chainlit", ".on_message", "chainlit run FILE -h --port $PORT").sticky()),
    python("NiceGUI", "nicegui", script("nicegui", "ui.run(", "python FILE").sticky()),
    python("aiohttp", "aiohttp", script("aiohttp", "run_app(", "python FILE")),
    python("Tornado", "tornado", script("tornado", ".listen(", "python FILE")),
    python("Pyramid", "pyramid", script("pyramid", "__main__", "python FILE")),
    python("CherryPy", "cherrypy", script("cherrypy", "quickstart(", "python FILE")),
    python("Bottle", "bottle", script("bottle", "run(", "python FILE")),
    java("Spring Boot", "org.springframework.boot", "server.port"),
    java("Quarkus", "io.quarkus", "quarkus.http.port"),
    java("Micronaut", "io.micronaut", "micronaut.server.port"),
    java("Helidon", "io.helidon", "server.port"),
];

const STREAMLIT: &str = "streamlit run FILE --server.port $PORT --server.address 127.0.0.1 --server.headless true";

pub(crate) fn of(language: &str) -> impl Iterator<Item = &'static Framework> {
    FRAMEWORKS.iter().chain(javascript::ROWS).filter(move |framework| framework.language == language)
}

const fn java(name: &'static str, package: &'static str, property: &'static str) -> Framework {
    Framework { language: "java", name, package, serving: Serving::PortProperty(property) }
}

const fn python(name: &'static str, package: &'static str, framework: PythonFramework) -> Framework {
    Framework { language: "python", name, package, serving: Serving::Python(framework) }
}

const fn asgi(module: &'static str, sign: &'static str) -> PythonFramework {
    PythonFramework::new(module, sign, PythonStart::Object(Form::Asgi))
}

const fn wsgi(module: &'static str, sign: &'static str) -> PythonFramework {
    PythonFramework::new(module, sign, PythonStart::Object(Form::Wsgi))
}

const fn script(module: &'static str, sign: &'static str, command: &'static str) -> PythonFramework {
    PythonFramework::new(module, sign, PythonStart::Command(command))
}

impl PythonFramework {
    const fn new(module: &'static str, sign: &'static str, start: PythonStart) -> Self {
        Self { module, sign, start, attribute: "", is_unmistakable: false, is_sticky: false }
    }

    const fn unmistakable(self) -> Self {
        Self { is_unmistakable: true, ..self }
    }

    const fn sticky(self) -> Self {
        Self { is_sticky: true, ..self }
    }

    pub fn form(&self) -> Form {
        match self.start {
            PythonStart::Object(form) => form,
            PythonStart::Command(_) => Form::Server,
        }
    }
}
