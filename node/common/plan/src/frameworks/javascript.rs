//! The table's rows for JavaScript. A framework has one row for each kind of output, the most specific first.

use self::Condition::{Always, BuildRuns, Configured, HasFile, Uses};
use super::{Framework, Serving};
use crate::paths::INDEX;

/// A framework's production build.
#[derive(Clone, Copy)]
pub(crate) struct WebBuild {
    pub condition: Condition,
    /// The build command of a project without a `build` script.
    pub command: &'static str,
    pub output: BuildOutput,
    /// The configuration files, without their extensions.
    pub configuration: &'static [&'static str],
    /// The setting that moves a site to another directory.
    pub dir_setting: Option<&'static str>,
    /// The setting that has the URL path of a site.
    pub base_setting: Option<&'static str>,
    pub build_env: &'static [(&'static str, &'static str)],
    pub run_env: &'static [(&'static str, &'static str)],
    /// Whether servers use the tool too, for bundles or documentation.
    pub is_auxiliary: bool,
}

/// What a row needs besides its package.
#[derive(Clone, Copy)]
pub(crate) enum Condition {
    Always,
    /// The configuration matches this regular expression.
    Configured(&'static str),
    /// The project has one of these dependencies too.
    Uses(&'static [&'static str]),
    /// A command of the `build` script has this word.
    BuildRuns(&'static str),
    HasFile(&'static [&'static str]),
}

#[derive(Clone, Copy)]
pub(crate) enum BuildOutput {
    Site {
        dir: &'static str,
        fallback: Option<&'static str>,
    },
    Server(&'static str),
    /// A fetch handler beside static files.
    Handler {
        entry: &'static str,
        dir: &'static str,
    },
    /// Whisp cannot run it. The text says what works.
    Unsupported(&'static str),
}

/// Nitro's output includes the packages that it needs.
pub(crate) const NITRO_SERVER: &str = "node .output/server/index.mjs";
pub(crate) const NEST_SERVER: &str = "node dist/main";

/// Programs, and those of their subcommands that start a development or preview server. The empty one stands for none.
pub(crate) const DEVELOPMENT_SERVERS: &[(&str, &[&str])] = &[
    ("astro", &["dev", "preview"]),
    ("browser-sync", &["", "start"]),
    ("brunch", &["watch"]),
    ("craco", &["start"]),
    ("docusaurus", &["start", "serve"]),
    ("docusaurus-start", &[""]),
    ("eleventy", &["--serve"]),
    ("ember", &["serve", "server", "s"]),
    ("expo", &["", "start"]),
    ("gatsby", &["develop"]),
    ("gridsome", &["develop"]),
    ("hexo", &["server", "s"]),
    ("ionic", &["serve"]),
    ("lite-server", &[""]),
    ("live-server", &[""]),
    ("nest", &["start"]),
    ("next", &["", "dev"]),
    ("ng", &["serve", "s"]),
    ("nitro", &["dev"]),
    ("nuxi", &["dev", "preview"]),
    ("nuxt", &["", "dev", "preview"]),
    ("nx", &["serve", "dev"]),
    ("parcel", &["", "serve"]),
    ("polymer", &["serve"]),
    ("preact", &["watch"]),
    ("quasar", &["dev"]),
    ("react-app-rewired", &["start"]),
    ("react-router", &["dev"]),
    ("react-scripts", &["start"]),
    ("remix", &["dev", "vite:dev"]),
    ("rsbuild", &["", "dev", "preview"]),
    ("sanity", &["dev", "start"]),
    ("sapper", &["dev"]),
    ("stencil", &["--serve"]),
    ("umi", &["dev"]),
    ("vinxi", &["dev"]),
    ("vite", &["", "dev", "serve", "preview"]),
    ("vitepress", &["", "dev", "serve", "preview"]),
    ("vue-cli-service", &["serve"]),
    ("vuepress", &["dev"]),
    ("webpack", &["serve", "server", "s"]),
    ("webpack-dev-server", &[""]),
    ("wrangler", &["dev", "pages"]),
];

const NEXT: WebBuild = server("next build", "next start").configured_in(&["next.config"]);
const NITRO: WebBuild =
    WebBuild { build_env: &[("NITRO_PRESET", "node-server")], ..server("vite build", NITRO_SERVER) };
const NUXT: WebBuild = NITRO.built_by("nuxt build").configured_in(&["nuxt.config"]);
const ASTRO: WebBuild =
    site("astro build", "dist").configured_in(&["astro.config"]).moved_by("outDir").based_on("base");
const SVELTEKIT: WebBuild = WebBuild {
    // Without it, the server assumes HTTPS, and rejects forms that are posted over HTTP.
    run_env: &[("PROTOCOL_HEADER", "x-forwarded-proto")],
    ..server("vite build", "node build/index.js").configured_in(&["svelte.config", "vite.config"])
};
const REACT_ROUTER: WebBuild =
    server("react-router build", "react-router-serve build/server/index.js").configured_in(&["react-router.config"]);
const REMIX: WebBuild = server("remix vite:build", "remix-serve build/server/index.js").configured_in(&["vite.config"]);
const VITE: WebBuild = app("vite build", "dist").configured_in(&["vite.config"]).moved_by("outDir").based_on("base");
const VITEPRESS: WebBuild =
    site("vitepress build", ".vitepress/dist").configured_in(&[".vitepress/config"]).based_on("base");
const WEBPACK: WebBuild = app("webpack --mode production", "dist")
    .configured_in(&["webpack.prod", "webpack.config.prod", "webpack.config", "webpack.common"])
    .moved_by("path");

const WITH_NITRO: Condition = Uses(&["nitro", "vinxi", "@tanstack/nitro-v2-vite-plugin"]);
const WITHOUT_SSR: Condition = Configured(r"\bssr\s*:\s*false");
const CLIENT_ONLY: BuildOutput = BuildOutput::Site { dir: "build/client", fallback: Some(INDEX) };
const ASTRO_ADAPTER: BuildOutput =
    BuildOutput::Unsupported("switch to the standalone Node.js adapter with `npx astro add node`");

#[rustfmt::skip]
pub(super) const ROWS: &[Framework] = &[
    row("Next.js", "next", Configured(r#"\boutput\s*:\s*["'`]export["'`]"#), NEXT.writes(pages("out")).moved_by("distDir").based_on("basePath")),
    row("Next.js", "next", BuildRuns("export"), NEXT.writes(pages("out")).based_on("basePath")),
    row("Next.js", "next", Always, NEXT),
    row("Nuxt", "nuxt", BuildRuns("generate"), site("nuxt generate", ".output/public")),
    row("Nuxt", "nuxt", Always, NUXT),
    row("Astro", "astro", Configured(r#"\bmode\s*:\s*["']standalone"#), ASTRO.writes(BuildOutput::Server("node dist/server/entry.mjs"))),
    row("Astro", "astro", Configured(r#"\badapter\s*[:,]|\boutput\s*:\s*["'](?:server|hybrid)"#), ASTRO.writes(ASTRO_ADAPTER)),
    row("Astro", "astro", Always, ASTRO),
    row("SvelteKit", "@sveltejs/kit", Configured("adapter-node"), SVELTEKIT),
    row("SvelteKit", "@sveltejs/kit", Configured("adapter-static"), SVELTEKIT.writes(pages("build")).moved_by("pages").based_on("base")),
    row("SvelteKit", "@sveltejs/kit", Always, SVELTEKIT),
    row("React Router", "@react-router/dev", WITHOUT_SSR, REACT_ROUTER.writes(CLIENT_ONLY)),
    row("React Router", "@react-router/dev", Uses(&["@react-router/serve"]), REACT_ROUTER),
    row("Remix", "@remix-run/dev", WITHOUT_SSR, REMIX.writes(CLIENT_ONLY)),
    row("Remix", "@remix-run/dev", Uses(&["@remix-run/serve"]), REMIX),
    row("TanStack Start", "@tanstack/react-start", WITH_NITRO, NITRO),
    row("TanStack Start", "@tanstack/react-start", Uses(&["@cloudflare/vite-plugin"]), handler("dist/server/index.js")),
    row("TanStack Start", "@tanstack/react-start", Always, handler("dist/server/server.js")),
    row("TanStack Start", "@tanstack/solid-start", WITH_NITRO, NITRO),
    row("TanStack Start", "@tanstack/solid-start", Always, handler("dist/server/server.js")),
    row("SolidStart", "@solidjs/start", Always, NITRO.built_by("vinxi build")),
    row("Analog", "@analogjs/platform", Always, server("vite build", "node dist/analog/server/index.mjs")),
    row("Nitro", "nitropack", Always, NITRO.built_by("nitro build")),
    row("Nitro", "nitro", Always, NITRO.built_by("nitro build")),
    row("NestJS", "@nestjs/cli", Always, server("nest build", NEST_SERVER)),
    row("Docusaurus", "@docusaurus/core", Always, site("docusaurus build", "build").configured_in(&["docusaurus.config"]).based_on("baseUrl")),
    row("Gatsby", "gatsby", Always, site("gatsby build", "public")),
    row("Gridsome", "gridsome", Always, site("gridsome build", "dist")),
    row("Hexo", "hexo", Always, site("hexo generate", "public")),
    row("Eleventy", "@11ty/eleventy", Always, site("eleventy", "_site").configured_in(&[".eleventy", "eleventy.config"]).moved_by("output").based_on("pathPrefix")),
    row("Expo", "expo", Uses(&["react-native-web"]), app("expo export --platform web", "dist")),
    row("Ember", "ember-cli", Always, app("ember build --environment=production", "dist")),
    row("Create React App", "react-scripts", Always, app("react-scripts build", "build")),
    row("Vue CLI", "@vue/cli-service", Always, app("vue-cli-service build", "dist").configured_in(&["vue.config"]).moved_by("outputDir").based_on("publicPath").auxiliary()),
    row("Quasar", "@quasar/app-vite", Always, app("quasar build", "dist/spa")),
    row("Preact CLI", "preact-cli", Always, app("preact build", "build")),
    row("Stencil", "@stencil/core", HasFile(&["src/index.html"]), app("stencil build", "www")),
    row("Brunch", "brunch", Always, app("brunch build --production", "public").auxiliary()),
    row("Umi", "umi", Always, app("umi build", "dist")),
    row("Rsbuild", "@rsbuild/core", Always, app("rsbuild build", "dist").auxiliary()),
    row("Parcel", "parcel", Always, app("parcel build", "dist")),
    row("Parcel", "parcel-bundler", Always, app("parcel build index.html", "dist").auxiliary()),
    // Libraries and frameworks with a server build with Vite too, and have no page.
    row("Vite", "vite", HasFile(&[INDEX]), VITE),
    row("Vite", "vite", Configured(r"\broot\s*:"), VITE.auxiliary()),
    row("VitePress", "vitepress", Always, VITEPRESS.moved_by("outDir").auxiliary()),
    row("VuePress", "vuepress", Always, site("vuepress build", ".vuepress/dist").configured_in(&[".vuepress/config"]).based_on("base").auxiliary()),
    row("webpack", "webpack", Uses(&["html-webpack-plugin"]), WEBPACK.auxiliary()),
];

const fn row(name: &'static str, package: &'static str, condition: Condition, build: WebBuild) -> Framework {
    Framework { language: "nodejs", name, package, serving: Serving::Built(WebBuild { condition, ..build }) }
}

const fn pages(dir: &'static str) -> BuildOutput {
    BuildOutput::Site { dir, fallback: None }
}

const fn site(command: &'static str, dir: &'static str) -> WebBuild {
    WebBuild::new(command, pages(dir))
}

/// A single-page app.
const fn app(command: &'static str, dir: &'static str) -> WebBuild {
    WebBuild::new(command, BuildOutput::Site { dir, fallback: Some(INDEX) })
}

const fn server(command: &'static str, start: &'static str) -> WebBuild {
    WebBuild::new(command, BuildOutput::Server(start))
}

const fn handler(entry: &'static str) -> WebBuild {
    WebBuild::new("vite build", BuildOutput::Handler { entry, dir: "dist/client" })
}

impl WebBuild {
    const fn new(command: &'static str, output: BuildOutput) -> Self {
        Self {
            condition: Always,
            command,
            output,
            configuration: &[],
            dir_setting: None,
            base_setting: None,
            build_env: &[],
            run_env: &[],
            is_auxiliary: false,
        }
    }

    const fn built_by(self, command: &'static str) -> Self {
        Self { command, ..self }
    }

    const fn writes(self, output: BuildOutput) -> Self {
        Self { output, ..self }
    }

    const fn configured_in(self, configuration: &'static [&'static str]) -> Self {
        Self { configuration, ..self }
    }

    const fn moved_by(self, setting: &'static str) -> Self {
        Self { dir_setting: Some(setting), ..self }
    }

    const fn based_on(self, setting: &'static str) -> Self {
        Self { base_setting: Some(setting), ..self }
    }

    const fn auxiliary(self) -> Self {
        Self { is_auxiliary: true, ..self }
    }
}
