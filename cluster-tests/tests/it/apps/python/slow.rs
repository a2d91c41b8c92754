//! Each package manager and kind of framework, with packages from PyPI.

use std::fs;

use cluster_tests::packages;

use super::*;

const DOWNLOADS: &str = "[toolchains]\ndownload = true\n";
const FLIT: &str = "[build-system]\nrequires = ['flit_core']\nbuild-backend = 'flit_core.buildapi'\n";

/// Has each package manager lock idna 3.6, and six for development, in a folder of its name.
const LOCK: &str = r#"set -e
python3 -m pip install --quiet --target tools 'uv<1'
export PATH="$PWD/tools/bin:$PATH" UV_NO_CACHE=1 UV_PYTHON_DOWNLOADS=never PDM_CHECK_UPDATE=0 PIPENV_VENV_IN_PROJECT=1
mkdir uv pdm poetry pipenv
printf '[project]\nname = "a"\nversion = "1"\nrequires-python = ">=3.8"\ndependencies = ["idna==3.6"]
[dependency-groups]\ndev = ["six"]\n' | tee uv/pyproject.toml > pdm/pyproject.toml
printf '[tool.poetry]\npackage-mode = false\n[tool.poetry.dependencies]\npython = "^3.8"\nidna = "==3.6"
[tool.poetry.group.dev.dependencies]\nsix = "*"\n' > poetry/pyproject.toml
printf '[packages]\nidna = "==3.6"\n[dev-packages]\nsix = "*"\n' > pipenv/Pipfile
(cd uv && uv lock)
for tool in pdm poetry pipenv; do
  (cd $tool && POETRY_VIRTUALENVS_CREATE=false uvx --exclude-newer 2025-03-15 $tool lock)
done
rm -rf tools */.venv"#;

fn package(name: &str, fields: &str) -> String {
    format!("[project]\nname = '{name}'\nversion = '1'\ndescription = 'x'\n{fields}\n{FLIT}")
}

#[test]
fn each_lockfile_decides_the_versions_and_the_hashes() {
    let (site, locked) = (Site::start(DOWNLOADS), packages::generated("python-locks", LOCK).unwrap());
    let source = server("idna", "(idna.__version__, os.path.exists(idna.__path__[0] + '/../six.py'))");
    for (tool, manifest, lockfile) in [
        ("uv", "pyproject.toml", "uv.lock"),
        ("poetry", "pyproject.toml", "poetry.lock"),
        ("pdm", "pyproject.toml", "pdm.lock"),
        ("pipenv", "Pipfile", "Pipfile.lock"),
    ] {
        let [listed, lock] = [manifest, lockfile].map(|file| fs::read_to_string(locked.join(tool).join(file)).unwrap());
        let (unpinned, procfile) = (listed.replace("==3.6", ">=3"), format!("web: {tool} run python serve.py"));
        site.deploy(tool, &[(manifest, &unpinned), (lockfile, &lock), ("Procfile", &procfile), ("serve.py", &source)]);
        assert_eq!(site.page(tool, "/"), "('3.6', False)", "{tool}");

        // These begin the hashes of idna's wheel and source.
        let tampered = lock.replace("sha256:c05567", "sha256:000000").replace("sha256:9ecdbb", "sha256:000000");
        site.user.write(&format!("{tool}/{lockfile}"), tampered);
        let failed = site.user.run(&["app", "deploy", tool, tool]);
        assert!(failed.code != 0 && failed.stderr.contains("Hash mismatch"), "{tool}: {}", failed.stderr);
    }
}

#[test]
fn local_packages_and_scripts_are_installed_again_by_uv_and_by_pip() {
    for config in [DOWNLOADS, ""] {
        let site = Site::start(config);
        let utf16: Vec<u8> =
            "\u{feff}-c pins.txt\r\nidna\r\n./lib\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        site.user.write("kiosk/requirements.txt", utf16);
        let files = [
            ("Procfile", "web: kiosk"),
            ("pins.txt", "idna==3.6"),
            ("pyproject.toml", &package("kiosk", "scripts.kiosk = 'kiosk:run'")),
            ("src/kiosk/__init__.py", &server("idna, prices", "(idna.__version__, prices.TEA)")),
            ("lib/pyproject.toml", &package("prices", "")),
            ("lib/prices.py", "TEA = 1"),
        ];
        site.deploy("kiosk", &files);
        assert_eq!(site.page("kiosk", "/"), "('3.6', 1)");
        site.deploy("kiosk", &[("lib/prices.py", "TEA = 2")]);
        assert_eq!(site.page("kiosk", "/"), "('3.6', 2)");
    }
}

#[test]
fn a_uv_workspace_is_installed_on_a_node_without_uv() {
    let site = Site::start("");
    let top = "[project]\nname = 'a'\nversion = '1'\ndependencies = ['prices']\n\
               [tool.uv]\nworkspace.members = ['lib']\nsources.prices.workspace = true\n";
    let files = [
        PROCFILE,
        ("serve.py", &server("prices", "prices.TEA")),
        ("pyproject.toml", top),
        ("lib/pyproject.toml", &package("prices", "")),
        ("lib/prices.py", "TEA = 1"),
    ];
    site.deploy("shop", &files);
    assert_eq!(site.page("shop", "/"), "1");

    let lock = "version = 1\nrequires-python = '>=3.8'\nmanifest.members = ['a', 'prices']\n\
                [[package]]\nname = 'a'\nversion = '1'\nsource.virtual = '.'\ndependencies = [{ name = 'prices' }]\n\
                [[package]]\nname = 'prices'\nversion = '1'\nsource.editable = 'lib'\n";
    site.deploy("shop", &[("uv.lock", lock), ("lib/prices.py", "TEA = 2")]);
    assert_eq!(site.page("shop", "/"), "2");
}

#[test]
fn an_extension_compiles_for_the_hosts_python_and_for_a_declared_one() {
    let site = Site::start(DOWNLOADS);
    let source = server("sys, markupsafe._speedups", "sys.version");
    site.deploy(
        "native",
        &[PROCFILE, ("serve.py", &source), ("requirements.txt", "--no-binary markupsafe\nmarkupsafe")],
    );
    assert!(site.page("native", "/").starts_with("3."));
    site.deploy("native", &[(".python-version", "3.14\n")]);
    assert!(site.page("native", "/").starts_with("3.14."));
}

#[test]
fn pip_installs_what_uv_refuses() {
    let site = Site::start(DOWNLOADS);
    // pip takes any unambiguous beginning of an option.
    let files = [
        PROCFILE,
        ("serve.py", &server("idna", "idna.__version__")),
        ("requirements.txt", "--only-bin :all:\nidna==3.6"),
    ];
    let said = site.deploy("odd", &files);
    assert!(said.contains("trying pip"), "{said}");
    assert_eq!(site.page("odd", "/"), "3.6");
}

#[test]
fn django_gets_its_tables_and_its_static_files_but_never_publishes_its_source() {
    let site = Site::start(DOWNLOADS);
    let select = "import os\nos.environ['DJANGO_SETTINGS_MODULE'] = 'shop.settings'\n";
    let manage = format!("{select}from django.core.management import execute_from_command_line as run\nrun()");
    let wsgi = format!("{select}from django.core.wsgi import *\napplication = get_wsgi_application()");
    let settings = "from pathlib import Path\nTOP = Path(__file__).parent.parent\n\
        SECRET_KEY, ALLOWED_HOSTS, ROOT_URLCONF, STATIC_URL = 'x', ['localhost'], 'shop.urls', 'assets/'\n\
        INSTALLED_APPS = ['django.contrib.sessions', 'django.contrib.staticfiles']\n\
        DATABASES = {'default': {'ENGINE': 'django.db.backends.sqlite3', 'NAME': TOP / 'db.sqlite3'}}\n\
        STATICFILES_DIRS = [TOP / 'styles']\n";
    let urls = "from django import http, urls\nfrom django.contrib.sessions.models import Session\n\
        flags = [open(path, 'rb').read()[4] for path in (__spec__.cached, http.__spec__.cached)]\n\
        urlpatterns = [urls.path('', lambda request: http.HttpResponse(Session.objects.count())),\n\
        urls.path('bytecode', lambda request: http.HttpResponse(str(flags)))]";
    let files = [
        ("requirements.txt", "django~=5.2.0"),
        ("shop/manage.py", &manage),
        ("shop/shop/__init__.py", ""),
        ("shop/shop/wsgi.py", &wsgi),
        ("shop/shop/settings.py", settings),
        ("shop/shop/urls.py", urls),
        ("shop/styles/site.css", "a {}"),
    ];
    assert!(site.deploy_with("shop", &files, &["--temporary-data"]).contains("files are temporary"));
    assert_eq!([site.page("shop", "/"), site.page("shop", "/assets/site.css")], ["0", "a {}"]);
    assert_eq!(
        site.page("shop", "/bytecode"),
        "[3, 3]",
        "the project and Django have bytecode that is checked by hash"
    );

    let said = site.deploy("shop", &[("shop/shop/settings.py", &settings.replace(" / 'styles'", ""))]);
    assert!(said.contains("the static files are not served"), "{said}");
    assert_eq!(Visitor::new(site.node.address(), "shop").get("/assets/shop/settings.py").status(), 404);

    // The project commits a collected file, but not its source.
    let settings = format!(
        "{settings}STATIC_ROOT = TOP / 'collected'\n\
         STORAGES = dict(staticfiles=dict(BACKEND='django.contrib.staticfiles.storage.ManifestStaticFilesStorage'))"
    );
    let committed = [
        ("shop/shop/settings.py", settings.as_str()),
        ("shop/collected/a.0123.css", ""),
        ("shop/collected/staticfiles.json", r#"{"version": "1.1", "paths": {"a.css": "a.0123.css"}}"#),
    ];
    site.deploy("shop", &committed);
    let manifest = site.page("shop", "/assets/staticfiles.json");
    assert!(manifest.contains("a.0123.css") && manifest.contains("site.css"), "{manifest}");
}

#[test]
fn old_releases_of_flask_and_uvicorn_still_serve() {
    let site = Site::start(DOWNLOADS);
    let flask = "import flask, sqlite3\napp = flask.Flask(__name__)\n\
        query = lambda text: str(sqlite3.connect('notes.db').execute(text).fetchall())\n\
        init_db = lambda: query('create table notes as select 7')\n\
        app.route('/')(lambda: query('select * from notes'))\nif __name__ == '__main__':\n    init_db()\n";
    site.deploy("flask", &[("app.py", flask), ("requirements.txt", "Flask==1.1.2\ngunicorn==20.0.4\npywin32==228")]);
    assert_eq!(site.page("flask", "/"), "[(7,)]");

    let fastapi = "import fastapi\napp = fastapi.FastAPI()\napp.get('/')(lambda: 7)";
    site.deploy("fastapi", &[("main.py", fastapi), ("requirements.txt", "fastapi==0.63.0\nuvicorn==0.13.4")]);
    assert_eq!(site.page("fastapi", "/"), "7");
}

#[test]
fn a_single_script_of_each_dashboard_framework_serves_its_page() {
    let site = Site::start(DOWNLOADS);
    for (name, source, expected) in [
        ("streamlit", "import streamlit\nstreamlit.write('Tea')", "<title>Streamlit"),
        (
            "gradio",
            "import gradio\ngradio.Interface(lambda text: text, 'text', 'text', title='Oolong').launch()",
            "Oolong",
        ),
        ("dash", "import dash\napp = dash.Dash(title='Oolong')\napp.layout = dash.html.P()", "<title>Oolong"),
        (
            "fasthtml",
            "from fasthtml.common import *\napp, rt = fast_app()\n@rt('/')\ndef get(): return P('Tea')",
            "<p>Tea",
        ),
    ] {
        site.deploy(name, &[("app.py", source)]);
        assert!(site.page(name, "/").contains(expected), "{name}");
    }
}
