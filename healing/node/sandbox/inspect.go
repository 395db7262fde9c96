package sandbox

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"strings"

	"resilver/config/secret"
	"resilver/watchdog/mysql"
	"resilver/watchdog/sys/stall"
)

// Inspect starts a temporary mysqld on data that will be discarded, and calls inspect with a login that has all privileges.
// If the server rejects one of opts.FileOptions, the error is an [OptionError].
func Inspect(ctx context.Context, opts ServeOptions, datadir string, inspect func(context.Context, *mysql.Server) error) (err error) {
	home, err := newServeHome(opts)
	if err != nil {
		return err
	}
	defer func() { err = home.finish(ctx, err) }()

	options, err := home.writingOptions(datadir, poolChunk)
	if err != nil {
		return err
	}
	options = slices.Concat(options, home.engine().testStartOptions(),
		[]string{"--read-only=OFF", "--transaction-read-only=OFF", "--loose-max-prepared-stmt-count=16"})
	password := secret.New(rand.Text())
	server, err := home.start(ctx, datadir, mysql.ReplayAccountSQL(opts.Flavor, password), options...)
	if failure, ok := errors.AsType[*ServerError](err); ok && failure.GaveUp() && opts.FileOptions != nil {
		return startError(failure)
	}
	if err != nil {
		return err
	}

	err = server.whileRunning(ctx, func(ctx context.Context) error {
		db, err := mysql.Open(mysql.Options{Socket: server.Socket(), User: mysql.ReplayUser, Password: password, Timeout: server.stallTimeout, Logger: server.logger})
		if err != nil {
			return err
		}
		defer func() { _ = db.Disconnect() }()
		watch := stall.Options{Activity: "reading the data", PID: stall.Process(server.child.PID), Timeout: server.stallTimeout}
		return stall.Run(ctx, watch, func(ctx context.Context) error { return inspect(ctx, db) })
	})
	if err == nil {
		err = server.Shutdown(ctx)
	}
	return errors.Join(err, server.Kill())
}

// startError says why a server has not started, without the values of its options. It has all errors, because the
// server survives some of them, such as a missing plugin.
func startError(failure *ServerError) error {
	if rejected, ok := errors.AsType[*OptionError](validationError(failure.Tail, failure.Err)); ok {
		return rejected
	}
	lines := Errors(failure.Tail)
	for i, line := range lines {
		lines[i] = quotedText.ReplaceAllString(line, " '...'")
	}
	return errors.New(cmp.Or(strings.Join(slices.Compact(lines), "; "), failure.Err.Error()))
}
