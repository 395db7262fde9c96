package cli

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"

	"resilver/config/quote"
	"resilver/healing/backup"
	"resilver/healing/backup/restoredir"
	"resilver/healing/node/sandbox"
)

// serveOutput is the JSON that describes the server of `restore --serve`.
type serveOutput struct {
	Socket       string   `json:"socket"`
	DefaultsFile string   `json:"defaults_file"`
	Client       string   `json:"client"` // a shell command
	Dump         string   `json:"dump"`   // a shell command, to which a database and its tables are appended
	Recipes      []recipe `json:"recipes"`
	Warnings     []string `json:"warnings,omitempty"` // where a dump changes the data
}

func (r *directoryRestore) unpackAndServe(ctx context.Context, b *backup.Backup) error {
	server, err := r.planServer(ctx, &b.Manifest)
	if err != nil {
		return err
	}
	if err := r.unpack(ctx, b, nil); err != nil {
		return err
	}
	return r.serve(ctx, server)
}

// planServer chooses the binary and the keys for a backup. It needs only the manifest, and so precedes the download.
func (r *directoryRestore) planServer(ctx context.Context, m *backup.Manifest) (sandbox.ServeOptions, error) {
	return r.planServerWith(ctx, m, r.flags.mysqld)
}

// planServerWith is planServer for a binary other than that of --mysqld. If that is empty, it chooses one of this host.
func (r *directoryRestore) planServerWith(ctx context.Context, m *backup.Manifest, binary string) (sandbox.ServeOptions, error) {
	if err := r.target.CheckReachable(r.owner); err != nil {
		return sandbox.ServeOptions{}, err
	}
	server, err := r.host.FindServer(ctx, m, r.target.DataVersion(m), binary, r.owner)
	if err != nil {
		return server, err
	}
	server.Logger = slog.New(slog.DiscardHandler)
	for _, option := range r.flags.mysqldOptions {
		server.CommandLine.Args = append(server.CommandLine.Args, "--"+strings.TrimLeft(option, "-"))
	}

	if m.Encryption != nil {
		err = r.host.AddKeys(ctx, &server, m, restoredir.Keys{File: absolute(r.flags.keys.File), PasswordFile: absolute(r.flags.keys.PasswordFile)})
	} else if r.flags.keys.File != "" {
		r.warnf("--keyring is ignored, because the backup's tables are not encrypted")
	}
	return server, err
}

// serve runs the temporary mysqld until ctx is cancelled.
func (r *directoryRestore) serve(ctx context.Context, server sandbox.ServeOptions) error {
	m := r.target.Restored
	server.Settings = m.Settings
	if m.Encryption != nil {
		if err := (restoredir.Keys{File: server.KeyFile, PasswordFile: server.KeyPasswordFile}).Check(m, r.target.Path); err != nil {
			return r.explainServeFailure(err, server)
		}
		r.say("Using the keys in %s, which is not changed.", server.KeyFile)
	}

	if err := r.upgrade(ctx, server, r.target.Path, m); err != nil {
		return r.explainServeFailure(err, server)
	}

	r.say("Starting a temporary mysqld on %s", r.target.Path)
	served, err := sandbox.Serve(ctx, server, r.target.Path)
	if err != nil && ctx.Err() != nil {
		return fmt.Errorf("interrupted; to start the server again, run: %s", r.serveCommand())
	}
	if err != nil {
		return r.explainServeFailure(err, server)
	}

	if err = r.printServed(ctx, server, served); err == nil {
		select {
		case <-ctx.Done():
			r.say("\nStopping the temporary mysqld")
		case <-served.Done():
		}
	}
	if err := errors.Join(err, served.Stop(context.WithoutCancel(ctx))); err != nil {
		return err
	}
	r.say("Stopped. %s stays until you delete it. To serve it again:\n  %s", r.target.Path, r.serveCommand())
	return nil
}

// upgrade upgrades the backup m, which is unpacked in datadir, if the server is of a later release series.
func (r *directoryRestore) upgrade(ctx context.Context, server sandbox.ServeOptions, datadir string, m *backup.Manifest) error {
	if !r.target.NeedsUpgrade(m, server) {
		return nil
	}
	r.say("Upgrading the restored data from %s to %s. The backup itself is not changed.",
		serverVersionText(m.Flavor, m.ServerVersion), serverVersionText(server.Flavor, server.Version))
	return r.target.RunUpgrade(ctx, server, datadir, m)
}

// explainServeFailure adds the likely fix to the failure of a start, and says that the download is not lost.
func (r *directoryRestore) explainServeFailure(err error, server sandbox.ServeOptions) error {
	return errors.Join(r.withServerHint(err, server, r.target.Restored),
		fmt.Errorf("the data stays in %s, so another --serve does not download it again", r.target.Path))
}

// withServerHint adds the likely fix if a temporary mysqld has failed on the backup m.
func (r *directoryRestore) withServerHint(err error, server sandbox.ServeOptions, m *backup.Manifest) error {
	failures := []error{err}
	failure, failedToStart := errors.AsType[*sandbox.ServerError](err)
	switch {
	case failedToStart && strings.Contains(failure.Tail, "Permission denied"):
		failures = append(failures, errors.New("if AppArmor or SELinux confines mysqld, allow it to use "+r.target.Path+" and /tmp"))
	case failedToStart && server.KeyFile != "" && failure.LacksKeyring():
		failures = append(failures, errors.New("MySQL has not loaded the keyring component: name the binary itself with --mysqld, not a wrapper script"))
	case server.KeyFile != "" && (failedToStart || errors.Is(err, sandbox.ErrUnreadable)):
		failures = append(failures, fmt.Errorf("if %s has other keys than the backup's, %s", server.KeyFile, restoredir.KeysHint(m)))
	case failedToStart:
		failures = append(failures, errors.New("if the data needs an option, add it with --mysqld-option NAME=VALUE"))
	}
	return errors.Join(failures...)
}

// printServed prints the commands that read from the server.
func (r *directoryRestore) printServed(ctx context.Context, server sandbox.ServeOptions, served *sandbox.Served) error {
	hazards, err := served.DumpHazards(ctx)
	warnings := dumpWarnings(hazards)
	if err != nil {
		warnings = append(warnings, "a dump may round FLOAT values, lose the history of system-versioned tables, or stop at an invalid view: "+err.Error())
	}

	client, dump := restoredir.ClientPrograms(server)
	login := " " + quote.Shell("--defaults-file="+served.ClientFile)
	out := serveOutput{
		Socket:       served.Socket(),
		DefaultsFile: served.ClientFile,
		Client:       r.sudoPrefix() + client + login,
		Dump:         dumpCommand(r.sudoPrefix()+dump+login, server.Flavor == "mariadb"),
		Warnings:     warnings,
	}
	out.Recipes = recipes(out.Dump, client, hazards)

	if r.wantsJSON() {
		return r.printJSON(r.output(&out))
	}
	r.say("\nThe server is ready. It is read-only, and listens only on a private socket. In another terminal:")
	r.say("\nBrowse the data:\n  %s", out.Client)
	r.say("\nTo get data back, dump it here, and load it on the primary with your own login. No existing row is changed.")
	for _, recipe := range out.Recipes {
		r.say("For %s:\n  %s\n  %s", recipe.For, recipe.Dump, recipe.Load)
	}
	r.say("If the load loses its connection at a large row, raise max_allowed_packet on the primary to twice that row's size.")
	for _, warning := range warnings {
		r.say("WARNING: %s.", warning)
	}
	r.say("\nPress Ctrl-C to stop the server (or send SIGTERM to process %d).", os.Getpid())
	return nil
}
