// Package schemadir tells a datadir's schemas from its foreign directories, such as lost+found, .ssh, a directory of
// dumps, or a schema's copy made with cp. MariaDB and its backup tool take every directory for a schema.
//
// A directory is foreign only if the server can read no table in it. The package changes nothing on disk.
package schemadir

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
)

// serverExts are the extensions of the files that MySQL and MariaDB create in a schema's directory.
var serverExts = []string{
	".frm", ".opt", ".par", ".TRG", ".TRN", ".sdi", ".ibd", ".isl",
	".MAD", ".MAI", ".MYD", ".MYI", ".MRG", ".ARM", ".ARZ", ".CSM",
}

var encodedName = regexp.MustCompile(`^[0-9A-Za-z_@]+$`)

// IsEncoded reports whether a name is in the servers' file name encoding. They create no other schema directory.
func IsEncoded(name string) bool { return encodedName.MatchString(name) }

// IsEngineDir reports whether a directory of that name belongs to a storage engine, as #innodb_redo and #rocksdb do.
// Percona Server keeps MyRocks in .rocksdb.
func IsEngineDir(name string) bool { return strings.HasPrefix(name, "#") || name == ".rocksdb" }

// IsForeign reports whether path, an entry of a datadir, is a directory that a rebuild must leave in that datadir. It
// needs no server, so a directory with table files counts as a schema, unless it is hidden or a recorded copy.
func IsForeign(path string) bool {
	name := filepath.Base(path)
	info, err := os.Lstat(path)
	switch {
	case err != nil, !info.IsDir(), IsEngineDir(name):
		return false
	case isHidden(name), name == "lost+found":
		return true
	}

	entries, err := os.ReadDir(path)
	if err != nil {
		return os.IsPermission(err) && !mayBeCreatedByServer(path, info)
	}
	return lacksSchema(path, info, entries) || isRecordedCopy(path)
}

// HasServerFiles reports whether a directory holds a file of a schema or table.
func HasServerFiles(path string) bool {
	entries, _ := os.ReadDir(path)
	return slices.ContainsFunc(entries, isServerFile)
}

func isServerFile(entry fs.DirEntry) bool {
	return !entry.IsDir() && slices.Contains(serverExts, filepath.Ext(entry.Name()))
}

// lacksSchema reports whether a directory's entries show that it is no schema. An empty schema has an empty directory
// on MySQL, and on MariaDB if it predates db.opt.
func lacksSchema(path string, info fs.FileInfo, entries []fs.DirEntry) bool {
	if len(entries) == 0 {
		return !mayBeCreatedByServer(path, info)
	}
	return !slices.ContainsFunc(entries, isServerFile)
}

// mayBeCreatedByServer reports whether a directory has the name and owner that CREATE DATABASE would give it.
func mayBeCreatedByServer(path string, info fs.FileInfo) bool {
	datadir, err := os.Stat(filepath.Dir(path))
	hasOtherOwner := err == nil && statOf(datadir).Uid != statOf(info).Uid
	return IsEncoded(filepath.Base(path)) && !hasOtherOwner
}

func statOf(info fs.FileInfo) *syscall.Stat_t { return info.Sys().(*syscall.Stat_t) }
