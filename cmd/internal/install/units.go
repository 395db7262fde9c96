package install

import (
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"resilver/config"
	"resilver/config/quote"
	"resilver/deploy"
	"resilver/healing/datadir"
	"resilver/healing/layout"
	"resilver/healing/service"
)

// Where things lie.
const (
	units        = "/etc/systemd/system/"
	shippedPath  = "/usr/bin/resilver" // of the program, in the units as they are shipped
	shippedData  = "/var/lib/mysql"    // the datadir there
	usualParent  = "/var/lib"          // what the units may write to
	nodeDropIn   = "node.conf"
	socketDropIn = "mariadb.socket.d/resilver.conf"
)

// SidecarUnit is the sidecar under systemd, which starts fenceUnit.
const (
	SidecarUnit = "resilver.service"
	fenceUnit   = "resilver-fence.service"
)

var ownUnits = []string{SidecarUnit, service.FinishUnit, fenceUnit}

// shipped is a file of systemd's with this node's program in it.
func shipped(name, program string) (string, error) {
	text, err := fs.ReadFile(deploy.Files, "systemd/"+name)
	if err != nil {
		return "", fmt.Errorf("read the shipped %s: %w", name, err)
	}
	quoted, err := quote.UnitProgram(program)
	if err != nil {
		return "", err
	}
	return strings.ReplaceAll(string(text), shippedPath+" ", quoted+" "), nil
}

// unitFiles are the units, where no package has brought them.
func unitFiles(program string) ([]file, error) {
	var out []file
	for _, name := range ownUnits {
		text, err := shipped(name, program)
		if err != nil {
			return nil, err
		}
		out = append(out, file{units + name, 0o644, text})
	}
	return out, nil
}

// knownUnits are those that the shipped finish unit runs before.
var knownUnits = []string{"mysql.service", "mysqld.service", "mariadb.service"}

// dropIns fit the units to this node's server: where its unit, its datadir and what
// else it writes to are not the usual ones.
func dropIns(program, unit, stateDir, live string, elsewhere []string, hasSocket bool) ([]file, error) {
	guard, err := shipped("mysql.service.d/resilver.conf", program)
	if err != nil {
		return nil, err
	}
	guard = strings.ReplaceAll(guard, "--datadir "+shippedData, "--datadir "+quote.UnitArgument(live))
	closed, err := quote.UnitLine(service.ClosedPath(stateDir))
	if err != nil {
		return nil, err
	}
	guard = strings.ReplaceAll(guard, service.ClosedPath(config.Default().StateDir), closed)
	if !slices.Contains(knownUnits, unit) {
		guard += "\n[Unit]\nRequires=" + service.FinishUnit + "\nAfter=" + service.FinishUnit + "\nAfter=" + fenceUnit + "\n"
	}
	out := []file{{units + unit + ".d/resilver.conf", 0o644, guard}}
	if hasSocket {
		text, err := shipped(socketDropIn, program)
		if err != nil {
			return nil, err
		}
		out = append(out, file{units + socketDropIn, 0o644, text})
	}
	var writable []string
	for _, dir := range elsewhere {
		if !strings.HasPrefix(dir+"/", usualParent+"/") && !slices.Contains(writable, dir) {
			writable = append(writable, dir)
		}
	}
	if live == shippedData && len(writable) == 0 {
		return out, nil
	}
	listed, err := unitPaths(append([]string{live}, writable...))
	if err != nil {
		return nil, err
	}
	marker, err := quote.UnitLine(filepath.Join(live, datadir.MarkerName))
	if err != nil {
		return nil, err
	}
	places := ""
	if len(writable) > 0 {
		places = "\n[Service]\nReadWritePaths=" + strings.Join(listed[1:], " ") + "\n"
	}
	const why = "# Where this node's server keeps its files; written by `resilver install`.\n"
	finish := fmt.Sprintf("%s[Unit]\nRequiresMountsFor=%s\nConditionPathExists=\nConditionPathExists=%s\n%s",
		why, strings.Join(listed, " "), marker, places)
	out = append(out, file{units + service.FinishUnit + ".d/" + nodeDropIn, 0o644, finish})
	if places != "" {
		out = append(out, file{units + SidecarUnit + ".d/" + nodeDropIn, 0o644, why + strings.TrimPrefix(places, "\n")})
	}
	return out, nil
}

// unitPaths are the paths as a unit lists them.
func unitPaths(paths []string) (out []string, err error) {
	for _, path := range paths {
		text, err := quote.UnitPath(path)
		if err != nil {
			return nil, fmt.Errorf("where the server keeps its files: %w", err)
		}
		out = append(out, text)
	}
	return out, nil
}

// elsewhere are the directories that the units must be allowed to write to: the one
// above the datadir, never the datadir itself unless it is a mount point, and those
// of logs and tablespaces outside of it.
func (s *Server) elsewhere() (live string, dirs []string, err error) {
	p, err := datadir.PlaceFor(s.Seen.Datadir, "")
	if err != nil {
		return filepath.Clean(s.Seen.Datadir), nil, err
	}
	dirs = []string{filepath.Dir(p.Live.Path)}
	if p.Inside() {
		dirs = []string{p.Live.Path}
	}
	outside, err := layout.Outside(p, s.Paths, layout.ChannelOf(s.Seen))
	for _, o := range outside {
		dirs = append(dirs, o.Dir.Path)
	}
	return p.Live.Path, dirs, err
}
