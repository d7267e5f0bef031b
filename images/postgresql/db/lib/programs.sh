# Selects the programs that match the data's major version (see /db/lib/upgrade/install).
# shellcheck shell=sh
read -r MAJOR_VERSION < /db/template/PG_VERSION
has_programs() { [ -d "/usr/local/lib/postgresql/$1/bin" ]; }
# use_programs_for DATA_DIRECTORY: without data, selects the image's own version.
use_programs_for() {
  { read -r DATA_VERSION < "$1/PG_VERSION"; } 2> /dev/null || DATA_VERSION=$MAJOR_VERSION
  PROGRAMS=/usr/local/lib/postgresql/$DATA_VERSION
  PATH=$PROGRAMS/bin:$PATH
}
use_programs_for /data/db
