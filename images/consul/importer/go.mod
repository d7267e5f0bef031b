module importer

go 1.24
