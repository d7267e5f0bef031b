"""MkDocs hooks that build the site from Markdown that is written to be read on GitHub."""

import logging
import os
import re
from pathlib import Path
from urllib.parse import unquote, urlsplit

from markdown import Extension, Markdown
from markdown.treeprocessors import Treeprocessor
from mkdocs.structure.files import File

ROOT = Path(__file__).resolve().parents[2]
DOCS = ROOT / "docs"
log = logging.getLogger("mkdocs.hooks")

# Pages from outside docs/, and their paths in the site.
IMPORTED = {
    ROOT / "ARCHITECTURE.md": "project/architecture.md",
    ROOT / "CHANGELOG.md": "project/changelog.md",
    ROOT / "CONTRIBUTING.md": "project/contributing.md",
    ROOT / "SECURITY.md": "project/security.md",
    **{path: f"extend/standard/{path.name.lower()}" for path in ROOT.glob("standard/*.md")},
}

# Each entry is a page, a folder or a subsection. A folder stands for those of its pages that no
# earlier entry lists, sorted by title. A page that no entry covers fails the build.
NAVIGATION = {
    "Get started": ["index.md", "install.md", "tutorial.md"],
    "Concepts": ["concepts/architecture.md", "concepts"],
    "How-to guides": [
        {
            "Databases": ["how-to/databases/create.md", "how-to/databases"],
            "Console": ["how-to/console/open.md", "how-to/console/use.md", "how-to/console"],
            "Backup and restore": ["how-to/backup"],
            "Security": ["how-to/security"],
            "Networking": ["how-to/networking"],
            "Cross-cluster replication": ["how-to/replication"],
            "Fleet": ["how-to/fleet"],
        }
    ],
    "Engines": ["engines", "types.md"],
    "Operations": ["operations"],
    "Troubleshooting": ["troubleshooting"],
    "Reference": [
        "reference",
        {"API kinds": ["reference/api"], "Engine settings": ["reference/settings"]},
    ],
    "Extend": ["extend", {"Image standard": ["extend/standard/spec.md", "extend/standard"]}],
    "Project": ["project", {"Design decisions": ["adr"]}],
}

# Search weight by path prefix. The default is 1.
SEARCH_BOOST = {"how-to/": 1.5, "reference/": 0.5, "extend/": 0.3, "project/": 0.3}


def github_anchor(heading, separator):
    return re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", separator)


def site_path(path):
    """Returns the path of a repository file in the site, or None if the site omits the file."""
    if path.is_relative_to(DOCS) and path.suffix in (".md", ".png", ".svg"):
        return path.relative_to(DOCS).as_posix()
    return IMPORTED.get(path)


def has_anchor(path, anchor):
    parser = Markdown(
        extensions=["toc", "fenced_code"], extension_configs={"toc": {"slugify": github_anchor}}
    )
    return f'id="{anchor}"' in parser.convert(path.read_text(encoding="utf-8"))


class RepositoryLinks(Extension, Treeprocessor):
    """Points each relative link at a page of the site, or else at the repository."""

    repository = None
    source = None

    def extendMarkdown(self, md):
        # Runs after links are parsed (priority 20), and before MkDocs validates them (0).
        md.treeprocessors.register(self, "repository_links", 1)

    def run(self, root):
        for tag, attribute in (("a", "href"), ("img", "src")):
            for element in root.iter(tag):
                element.set(attribute, self.rewrite(element.get(attribute)))

    def rewrite(self, link):
        url = urlsplit(link)
        if url.scheme or not url.path:
            return link
        target = (self.source.parent / unquote(url.path)).resolve()
        fragment = f"#{url.fragment}" if url.fragment else ""
        if page := site_path(target):
            return os.path.relpath(page, Path(site_path(self.source)).parent) + fragment
        if not target.exists() or not target.is_relative_to(ROOT):
            log.warning("%s links to a missing file: %s", self.source.relative_to(ROOT), link)
        elif fragment and target.suffix == ".md" and not has_anchor(target, url.fragment):
            log.warning("%s links to a missing anchor: %s", self.source.relative_to(ROOT), link)
        view = "tree" if target.is_dir() else "blob"
        return f"{self.repository}/{view}/main/{os.path.relpath(target, ROOT)}{fragment}"


links = RepositoryLinks()


def sort_key(file):
    """Sorts an index page first, numbered pages by number, and other pages by title."""
    title = re.search(r"^# (.+)", file.content_string, re.MULTILINE)
    by_name = file.name[0].isdigit() or not title
    return file.name != "index", file.name if by_name else title[1].lower()


def navigation(entries, pages):
    items = []
    for entry in entries:
        if isinstance(entry, dict):
            items += [{title: navigation(section, pages)} for title, section in entry.items()]
        elif entry.endswith(".md"):
            items.append(entry)
        else:
            items += [
                page for page in pages if os.path.dirname(page) == entry and page not in items
            ]
    return items


def on_config(config):
    links.repository = config.extra["repository"]
    config.markdown_extensions.append(links)
    config.mdx_configs["toc"]["slugify"] = github_anchor


def on_files(files, config):
    for source, path in IMPORTED.items():
        if files.get_file_from_path(path):
            log.warning("docs/%s has the same site path as %s; rename it", path, source.name)
        files.append(File.generated(config, path, abs_src_path=str(source)))
    pages = [file.src_uri for file in sorted(files.documentation_pages(), key=sort_key)]
    config.nav = navigation([NAVIGATION], pages) + [{"Source": links.repository}]


def on_page_markdown(markdown, page, **_):
    links.source = Path(page.file.abs_src_path).resolve()
    for prefix, boost in SEARCH_BOOST.items():
        if page.file.src_uri.startswith(prefix):
            page.meta["search"] = {"boost": boost}
    # Decision records describe past states, and their titles match the same words as the guides.
    if page.file.src_uri.startswith("adr/"):
        page.meta["search"] = {"exclude": True}
    # MkDocs takes the title from the first element, so remove a comment that precedes it.
    return re.sub(r"\A<!--.*?-->\s*", "", markdown, flags=re.DOTALL)


def on_page_content(html, **_):
    """Lets a field path in a table's first column wrap after each dot."""
    return re.sub(
        r"(?<=<tr>\n<td><code>)(spec|status)\.[^<]*", lambda it: it[0].replace(".", ".<wbr>"), html
    )


def on_post_build(config):
    """Adds query normalization to the theme's search worker, which has no setting for it."""
    (worker,) = Path(config.site_dir).glob("assets/javascripts/workers/search.*.min.js")
    with worker.open("a", encoding="utf-8") as file:
        file.write("\n" + Path(__file__).with_name("search.js").read_text(encoding="utf-8"))
