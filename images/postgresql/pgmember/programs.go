// The image can contain two major versions of PostgreSQL. See db/lib/upgrade/install.

package main

import (
	"os"
	"path/filepath"
	"strings"
)

// imageTemplate has the image's own major version.
const imageTemplate dataDir = "/db/template"

// major returns "" if the directory has no data.
func (d dataDir) major() string { return strings.TrimSpace(readOptional(d.path("PG_VERSION"))) }

// installed returns a path in the installation that matches the data.
func (d dataDir) installed(names ...string) string {
	return filepath.Join("/usr/local/lib/postgresql", d.major(), filepath.Join(names...))
}

func (d dataDir) serverVersion() string {
	return strings.TrimSpace(readOptional(d.installed("version")))
}

// usePrograms selects the programs that match the data, like db/lib/programs.sh.
func (d dataDir) usePrograms() { os.Setenv("PATH", d.installed("bin")+":"+os.Getenv("PATH")) }
