//! The modules that a function can import without listing them.

pub const NODE_CLIENTS: [&str; 2] = ["@whisp/state", "@whisp/functions"];
const PYTHON_CLIENTS: [&str; 3] = ["whisp_state", "whisp_functions", "whisp_connections"];

/// The packages that OpenWhisk's images install by name. Their dependencies are installed too.
pub const NODE_PACKAGES: [&str; 5] = ["express", "openwhisk", "redis", "serialize-error", "uuid"];
/// The import names of Python's stock libraries, and of the dependencies that actions commonly import themselves.
pub const PYTHON_IMPORTS: &str = "bs4,httplib2,kafka,lxml,netifaces,dateutil,requests,scrapy,setuptools,simplejson,six,\
                                  twisted,virtualenv,attr,attrs,certifi,cffi,cryptography,idna,jmespath,OpenSSL,packaging,\
                                  parsel,pkg_resources,pyparsing,typing_extensions,urllib3";
/// Those of them whose package has another name.
const PYTHON_PACKAGES: [(&str, &str); 6] = [
    ("OpenSSL", "pyopenssl"),
    ("attr", "attrs"),
    ("bs4", "beautifulsoup4"),
    ("dateutil", "python-dateutil"),
    ("kafka", "kafka-python"),
    ("pkg_resources", "setuptools"),
];

pub fn is_python_module(module: &str) -> bool {
    PYTHON_CLIENTS.contains(&module) || PYTHON_IMPORTS.split(',').any(|name| name == module)
}

pub fn python_package_of(module: &str) -> Option<&'static str> {
    PYTHON_PACKAGES.into_iter().find(|(name, _)| *name == module).map(|(_, package)| package)
}
