package sandbox

import (
	"context"
	"crypto/rand"
	"errors"
	"slices"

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
	if failure, ok := errors.AsType[*ServerError](err); ok && failure.GaveUp() {
		return validationError(failure.Tail, failure.Err)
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
