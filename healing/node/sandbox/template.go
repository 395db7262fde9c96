package sandbox

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"resilver/watchdog/sys/asuser"
)

const versionTimeout = 20 * time.Second

// versionPattern is what mysqld --version says: "… Ver 9.7.4-2 for Linux on …".
var versionPattern = regexp.MustCompile(`Ver ([0-9A-Za-z.+-]+)`)

// ensureTemplate returns the name of the initialised datadir that scratch servers
// begin with, and makes it where it is missing: under another name first, so
// that a crash leaves no half template.
func ensureTemplate(ctx context.Context, area *asuser.Dir, o Options, version, page string) (string, error) {
	name := templatePrefix + version
	if page != "" {
		name += "-" + page
	}
	info, err := area.Stat(name)
	if err == nil && info.IsDir() {
		return name, nil
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", fmt.Errorf("create a template datadir: %w", err)
	}
	half := name + ".half"
	if err := area.Remove(half); err != nil {
		return "", fmt.Errorf("create a template datadir: %w", err)
	}
	if err := initializeDatadir(ctx, half, o, page); err != nil {
		return "", errors.Join(err, area.Remove(half))
	}
	if err := area.Rename(half, area, name); err != nil {
		return "", fmt.Errorf("create a template datadir: %w", err)
	}
	if err := removeOtherTemplates(area, version); err != nil {
		o.Logger.Warn("cannot remove template datadirs of other versions", "error", err)
	}
	return name, nil
}

// removeOtherTemplates removes the templates of all versions but this one: the server
// was upgraded, and nothing begins with them any more.
func removeOtherTemplates(area *asuser.Dir, version string) error {
	ours := regexp.MustCompile("^" + regexp.QuoteMeta(templatePrefix+version) + "(-(4096|8192|16384|32768|65536))?$")
	names, err := area.Names()
	for _, name := range names {
		if strings.HasPrefix(name, templatePrefix) && !ours.MatchString(name) {
			err = errors.Join(err, area.Remove(name))
		}
	}
	return err
}

// initializeDatadir makes a new datadir; root@localhost has no password in it.
func initializeDatadir(ctx context.Context, name string, o Options, page string) error {
	w, err := openWorkDir(o.StagingArea, roleTemplate, filepath.Join(o.StagingArea, name), o.CommandLine)
	if err != nil {
		return fmt.Errorf("create a template datadir: %w", err)
	}
	// The redo log is most of a new datadir, and is copied each time.
	options := []string{"--initialize-insecure", "--performance-schema=OFF", "--innodb-redo-log-capacity=8M"}
	if page != "" {
		options = append(options, formatOption(pageSizeVariable, page))
	}
	s, err := runUntilExit(ctx, launchSpec{role: roleTemplate, work: w, argv: o.CommandLine.argv(o.noDefaultsOptions(w.paths), options), stallTimeout: o.BootTimeout, logger: o.Logger}, "initialise")
	if err != nil {
		return err
	}
	return s.Wait()
}

// VersionOf asks the program itself: what is on disk now is what will run.
func VersionOf(ctx context.Context, p CommandLine) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, versionTimeout)
	defer cancel()
	cmd := p.command(ctx, []string{"--no-defaults", "--version"})
	out := &tailBuffer{}
	cmd.Stdout, cmd.Stderr = out, out
	if err := cmd.Run(); err != nil {
		return "", fmt.Errorf("ask %s for its version: %w: %s", p.Prefix[len(p.Prefix)-1], err, FailureSummary(out.String()))
	}
	m := versionPattern.FindStringSubmatch(out.String())
	if m == nil {
		return "", fmt.Errorf("ask %s for its version: unexpected output %q", p.Prefix[len(p.Prefix)-1], FailureSummary(out.String()))
	}
	return m[1], nil
}

// VersionNumber reads 8.0.43-1 as 80043, and what it does not understand as older than all.
func VersionNumber(version string) int {
	var major, minor, patch int
	if _, err := fmt.Sscanf(version, "%d.%d.%d", &major, &minor, &patch); err != nil {
		return 0
	}
	return major*10000 + minor*100 + patch
}
