package sandbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"resilver/config/quote"
	"resilver/watchdog/sys/asuser"
)

// roleProbe is the role of the mysqld that [TryWrite] runs, which exits immediately.
const roleProbe = "probe"

// probeTimeout limits that run, which normally takes a second or less.
const probeTimeout = 30 * time.Second

// TryWrite checks that the mysqld binary can write to the staging area, by letting it create an error log there. It
// returns a [DeniedError] if mysqld is denied access. An AppArmor or SELinux profile that allows only the datadir has
// that effect, regardless of owner and mode. Such a profile would also break the test-start, in which a temporary
// mysqld validates a clone.
func TryWrite(ctx context.Context, opts Options) error {
	if err := opts.validate(); err != nil {
		return fmt.Errorf("test mysqld's write access: %w", err)
	}
	work, err := openWorkDir(opts.StagingArea, roleProbe, "", opts.CommandLine)
	if err != nil {
		return fmt.Errorf("test mysqld's write access: %w", err)
	}
	defer func() {
		work.close()
		parent := filepath.Join(opts.StagingArea, workDirName)
		_ = asuser.With(parent, func(dir *asuser.Dir) error { return dir.Remove(roleProbe) })
	}()

	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	var output strings.Builder
	cmd := opts.CommandLine.command(ctx, opts.writeProbeOptions(work.paths))
	cmd.Stdout, cmd.Stderr = &output, &output
	_, err = opts.CommandLine.runConfined(cmd, work.writableDirs()...) // mysqld is meant to fail
	if err := cmp.Or(context.Cause(ctx), err); err != nil {
		return fmt.Errorf("test mysqld's write access: %w", err)
	}

	if _, err := work.root.Stat(filepath.Base(work.paths.errorLog())); !errors.Is(err, fs.ErrNotExist) {
		return err // nil if mysqld has created the log
	}
	for line := range strings.Lines(output.String()) {
		if strings.Contains(line, work.paths.Work) && strings.Contains(line, "Permission denied") {
			return &DeniedError{StagingArea: opts.StagingArea, Binary: opts.CommandLine.binary(), Output: strings.TrimSpace(line)}
		}
	}

	// mysqld exited for another reason, such as an option that it does not know. The test-start will show whether it can
	// write.
	opts.Logger.Warn("cannot determine whether mysqld can write to the staging area", "said", lastLine(output.String()))
	return nil
}

// writeProbeOptions returns options with which mysqld opens its error log, and then exits before it reads any data,
// because they name a directory that does not exist.
func (o *Options) writeProbeOptions(paths WritablePaths) []string {
	missingDir := filepath.Join(paths.Work, "none")
	options := append(o.minimalOptions(),
		formatOption("datadir", paths.Work),
		formatOption("log_error", paths.errorLog()),
		formatOption("tmpdir", missingDir),
		"--performance-schema=OFF",
		"--skip-networking",
	)

	if detectEngine(o.Paths) == &mariaDB {
		return append(options, "--skip-innodb")
	}
	return append(options, formatOption("secure_file_priv", missingDir)) // MySQL checks it before it starts InnoDB
}

func lastLine(output string) string {
	text := strings.TrimSpace(output)
	return text[strings.LastIndexByte(text, '\n')+1:]
}

// DeniedError means that mysqld is not permitted to write to the staging area.
type DeniedError struct {
	StagingArea string // the staging area
	Binary      string
	Output      string // the line in which mysqld reported the denial
}

func (e *DeniedError) Error() string {
	return fmt.Sprintf("%s cannot write to %s (%s); if AppArmor confines it, run `sudo resilver install`, or add the following rule to /etc/apparmor.d/local/%s and run `systemctl reload apparmor`: %s rwk,",
		e.Binary, e.StagingArea, e.Output, AppArmorProfile("", e.Binary), quote.AppArmor(e.StagingArea))
}

// AppArmorProfile returns the name of the file in /etc/apparmor.d that holds a program's profile. That is the program's
// base name if such a file exists, and otherwise its whole path with dots, such as usr.sbin.mysqld. root is a path
// prefix for tests, and otherwise empty.
func AppArmorProfile(root, program string) string {
	if _, err := os.Stat(filepath.Join(root+"/etc/apparmor.d", filepath.Base(program))); err == nil {
		return filepath.Base(program)
	}
	return strings.ReplaceAll(strings.TrimPrefix(program, "/"), "/", ".")
}
