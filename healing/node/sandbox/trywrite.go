package sandbox

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"resilver/config/quote"
	"resilver/watchdog/sys/asuser"
)

// roleProbe is a server that is started to end at once.
const roleProbe = "probe"

// probeTimeout is how long that may take; it takes a second or less.
const probeTimeout = 30 * time.Second

// TryWrite has the server's own program write a log in the staging area. A
// profile of AppArmor or SELinux that knows the datadir alone keeps it from
// that, whatever owner and mode say, and so would it the copy. The program ends
// before it looks at any data: it is told of directories that are not there.
func TryWrite(ctx context.Context, o Options) error {
	if err := o.validate(); err != nil {
		return fmt.Errorf("test mysqld's write access: %w", err)
	}
	w, err := openWorkDir(o.StagingArea, roleProbe, "", o.CommandLine)
	if err != nil {
		return fmt.Errorf("test mysqld's write access: %w", err)
	}
	defer func() {
		w.close()
		_ = asuser.With(filepath.Join(o.StagingArea, workDirName), func(dir *asuser.Dir) error { return dir.Remove(roleProbe) })
	}()
	dir := w.paths.Work
	args := []string{"--no-defaults"}
	for _, name := range installDirVariables {
		if v := o.Paths[name]; v != "" {
			args = append(args, formatOption(name, v))
		}
	}
	none := filepath.Join(dir, "none")
	args = append(args, formatOption("datadir", dir), formatOption("log_error", w.paths.errorLog()), formatOption("tmpdir", none), "--performance-schema=OFF", "--skip-networking")
	if detectEngine(o.Paths) == &mariaDB {
		args = append(args, "--skip-innodb")
	} else {
		args = append(args, formatOption("secure_file_priv", none)) // looked at before InnoDB is
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	out, err := o.CommandLine.command(ctx, args).CombinedOutput()
	var status *exec.ExitError
	switch {
	case ctx.Err() != nil:
		return fmt.Errorf("test mysqld's write access: %w", context.Cause(ctx))
	case err != nil && !errors.As(err, &status):
		return fmt.Errorf("test mysqld's write access: %w", err)
	}
	if _, err := w.root.Stat(filepath.Base(w.paths.errorLog())); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for line := range strings.Lines(string(out)) {
		if strings.Contains(line, dir) && strings.Contains(line, "Permission denied") {
			return &DeniedError{Area: o.StagingArea, Binary: o.CommandLine.Prefix[len(o.CommandLine.Prefix)-1], Output: strings.TrimSpace(line)}
		}
	}
	// It ended for something else, as a server would that lacks one of these
	// options. Nothing is known then, and the rehearsal will tell.
	o.Logger.Warn("cannot determine whether mysqld can write to the staging area", "said", lastLine(out))
	return nil
}

func lastLine(out []byte) string {
	text := strings.TrimSpace(string(out))
	return text[strings.LastIndexByte(text, '\n')+1:]
}

// DeniedError is a staging area that mysqld may not write to.
type DeniedError struct{ Area, Binary, Output string }

func (e *DeniedError) Error() string {
	return fmt.Sprintf("%s cannot write to %s (%s); if AppArmor confines it, run `sudo resilver install`, or add the following rule to /etc/apparmor.d/local/%s and run `systemctl reload apparmor`: %s rwk,",
		e.Binary, e.Area, e.Output, AppArmorProfile("", e.Binary), quote.AppArmor(e.Area))
}

// AppArmorProfile returns the file name of a program's profile, which is derived from its name or its whole path. root
// is empty except in tests.
func AppArmorProfile(root, program string) string {
	if _, err := os.Stat(filepath.Join(root+"/etc/apparmor.d", filepath.Base(program))); err == nil {
		return filepath.Base(program)
	}
	return strings.ReplaceAll(strings.TrimPrefix(program, "/"), "/", ".")
}
