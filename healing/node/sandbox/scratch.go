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

// pageSizeVariable is the only setting of a scratch server that is fixed when its datadir is initialised. The server's
// default is 16384.
const pageSizeVariable = "innodb_page_size"

// StartScratch starts an empty MySQL server with the clone plugin. root@localhost can log in on its socket without a
// password. The server reads no option file, and its datadir is removed when it exits. settings are the variables that
// must match the donor's.
//
// StartScratch fails if [CheckScratchIsolation] does. The caller must stop the server; cancelling ctx afterwards does not.
func StartScratch(ctx context.Context, opts Options, settings map[string]string) (*Server, error) {
	if err := opts.validate(); err != nil {
		return nil, fmt.Errorf("temporary mysqld for CLONE: %w", err)
	}
	version, err := VersionOf(ctx, opts.CommandLine)
	if err != nil {
		return nil, fmt.Errorf("temporary mysqld for CLONE: %w", err)
	}
	if err := CheckScratchIsolation(VersionNumber(version)); err != nil {
		return nil, fmt.Errorf("temporary mysqld for CLONE: %w", err)
	}

	area, err := asuser.Open(opts.StagingArea)
	if err != nil {
		return nil, fmt.Errorf("temporary mysqld for CLONE: %w", err)
	}
	if err := createScratchDatadir(ctx, area, opts, version, settings[pageSizeVariable]); err != nil {
		defer area.Close()
		return nil, errors.Join(fmt.Errorf("temporary mysqld for CLONE: %w", err), area.Remove(scratchDirName))
	}
	removeDatadir := func() {
		defer area.Close()
		if err := area.Remove(scratchDirName); err != nil {
			opts.Logger.Warn("cannot remove the temporary mysqld's datadir", "error", err)
		}
	}

	datadir := filepath.Join(opts.StagingArea, scratchDirName)
	encrypts := !opts.Keys.MasterKey.IsZero()
	if encrypts {
		if opts, err = opts.withThrowawayKeyring(datadir); err != nil {
			removeDatadir()
			return nil, fmt.Errorf("temporary mysqld for CLONE: set up its keyring: %w", err)
		}
	}
	work, err := openWorkDir(opts.StagingArea, roleScratch, datadir, opts.CommandLine)
	if err != nil {
		removeDatadir()
		return nil, fmt.Errorf("temporary mysqld for CLONE: %w", err)
	}

	argv := opts.CommandLine.argv(opts.noDefaultsOptions(work.paths), scratchOptions(),
		innodbDirectoriesOption(opts.BindMounts), formatOptions(settings))
	server, err := startAndWait(ctx, launchSpec{
		role:         roleScratch,
		work:         work,
		argv:         argv,
		stallTimeout: opts.BootTimeout,
		logger:       opts.Logger,
		afterExit:    removeDatadir,
		bindMounts:   opts.BindMounts,
	})
	if err != nil || !encrypts {
		return server, err
	}

	if err := opts.adoptMasterKey(ctx, server); err != nil {
		return nil, errors.Join(fmt.Errorf("temporary mysqld for CLONE: select the master key: %w", err), server.Kill())
	}
	return server, nil
}

// createScratchDatadir creates an empty datadir for the temporary mysqld that receives a CLONE, and replaces an earlier
// one. It copies a template, an initialised datadir that is kept in the staging area.
func createScratchDatadir(ctx context.Context, area *asuser.Dir, opts Options, version, pageSize string) error {
	template, err := ensureTemplate(ctx, area, opts, version, pageSize)
	if err != nil {
		return err
	}
	if err := area.Remove(scratchDirName); err != nil {
		return err
	}
	return area.Copy(ctx, template, asuser.CopyOptions{To: area, As: scratchDirName})
}

const versionTimeout = 20 * time.Second

// versionPattern finds the version in the output of mysqld --version: "… Ver 9.7.4-2 for Linux on …".
var versionPattern = regexp.MustCompile(`Ver ([0-9A-Za-z.+-]+)`)

// ensureTemplate returns the name of the template for this MySQL version and page size. A template is an initialised
// datadir in the staging area, which is copied for each temporary mysqld that receives a CLONE. A missing template is
// created under a temporary name, so that a crash leaves no incomplete one. The templates of other versions are then
// removed.
func ensureTemplate(ctx context.Context, area *asuser.Dir, opts Options, version, pageSize string) (string, error) {
	name := templatePrefix + version
	if pageSize != "" {
		name += "-" + pageSize
	}
	info, err := area.Stat(name)
	if err == nil && info.IsDir() {
		return name, nil
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", fmt.Errorf("create a template datadir: %w", err)
	}

	tempName := name + ".half"
	if err := area.Remove(tempName); err != nil {
		return "", fmt.Errorf("create a template datadir: %w", err)
	}
	if err := initializeDatadir(ctx, tempName, opts, pageSize); err != nil {
		return "", errors.Join(err, area.Remove(tempName))
	}
	if err := area.Rename(tempName, area, name); err != nil {
		return "", fmt.Errorf("create a template datadir: %w", err)
	}

	if err := removeOtherTemplates(area, version); err != nil {
		opts.Logger.Warn("cannot remove template datadirs of other versions", "error", err)
	}
	return name, nil
}

// removeOtherTemplates removes the template datadirs of all other MySQL versions, which are unused after an upgrade.
func removeOtherTemplates(area *asuser.Dir, version string) error {
	current := regexp.MustCompile("^" + regexp.QuoteMeta(templatePrefix+version) + "(-(4096|8192|16384|32768|65536))?$")

	names, err := area.Names()
	for _, name := range names {
		if strings.HasPrefix(name, templatePrefix) && !current.MatchString(name) {
			err = errors.Join(err, area.Remove(name))
		}
	}
	return err
}

// initializeDatadir creates a datadir of this name in the staging area. root@localhost has no password in it.
func initializeDatadir(ctx context.Context, name string, opts Options, pageSize string) error {
	work, err := openWorkDir(opts.StagingArea, roleTemplate, filepath.Join(opts.StagingArea, name), opts.CommandLine)
	if err != nil {
		return fmt.Errorf("create a template datadir: %w", err)
	}

	// The redo log is kept small, because it makes up most of a new datadir and this datadir is copied for
	// every temporary mysqld that receives a CLONE.
	options := []string{"--initialize-insecure", "--performance-schema=OFF", "--innodb-redo-log-capacity=8M"}
	if pageSize != "" {
		options = append(options, formatOption(pageSizeVariable, pageSize))
	}
	spec := launchSpec{
		role:         roleTemplate,
		work:         work,
		argv:         opts.CommandLine.argv(opts.noDefaultsOptions(work.paths), options),
		stallTimeout: opts.BootTimeout,
		logger:       opts.Logger,
		loadsKeys:    opts.Keys.File != "",
	}

	server, err := runUntilExit(ctx, spec, "initialise")
	if err != nil {
		return err
	}
	return server.Wait()
}

// VersionOf returns the version of the mysqld binary on disk, from mysqld --version. The next start runs that binary,
// which may differ from the running server's.
func VersionOf(ctx context.Context, commandLine CommandLine) (string, error) {
	_, version, err := Identify(ctx, commandLine)
	return version, err
}

// Identify returns the flavor (mysql or mariadb) and the version of a mysqld binary.
func Identify(ctx context.Context, commandLine CommandLine) (flavor, version string, err error) {
	ctx, cancel := context.WithTimeout(ctx, versionTimeout)
	defer cancel()

	cmd := commandLine.command(ctx, []string{"--no-defaults", "--version"})
	output := &tailBuffer{}
	cmd.Stdout, cmd.Stderr = output, output
	if err := cmd.Run(); err != nil {
		return "", "", fmt.Errorf("ask %s for its version: %w: %s", commandLine.binary(), err, FailureSummary(output.String()))
	}

	match := versionPattern.FindStringSubmatch(output.String())
	if match == nil {
		return "", "", fmt.Errorf("ask %s for its version: unexpected output %q",
			commandLine.binary(), FailureSummary(output.String()))
	}
	if strings.Contains(match[1], "MariaDB") {
		return mariaDB.flavor, match[1], nil
	}
	return mySQL.flavor, match[1], nil
}

// VersionNumber converts a version such as 8.0.43-1 to 80043. It returns 0, which is older than any release, if it
// cannot parse the version.
func VersionNumber(version string) int {
	var major, minor, patch int
	if _, err := fmt.Sscanf(version, "%d.%d.%d", &major, &minor, &patch); err != nil {
		return 0
	}
	return major*10000 + minor*100 + patch
}
