// Command driver lets a test call healing/node/service inside a test machine. It performs the operations on its
// command line on a systemd unit, and prints the result as JSON. It may import the product, which never imports it.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"log/slog"
	"os"
	"time"

	"resilver/healing/node/datadir"
	"resilver/healing/node/service"
	"resilver/watchdog/sys/statedir"
)

// result is printed as JSON. The tests in the parent directory decode it by these keys.
type result struct {
	Status service.Status
	// OperatorAction describes what an operator is doing to the unit, if anything.
	OperatorAction string `json:"Person"`
	Error          string
	IsRefused      bool `json:"Refused"` // the error is service.ErrRefused
	IsOtherProcess bool `json:"Other"`   // the error is service.ErrOtherProcess
	Seconds        float64
}

// driver holds what the operations act on, and their result.
type driver struct {
	systemd  *service.Systemd
	locator  service.ProcessLocator
	stateDir string
	result   result
}

func main() {
	var d driver
	unit := flag.String("unit", "mysql.service", "")
	flag.StringVar(&d.stateDir, "state", "/var/lib/resilver", "")
	flag.StringVar(&d.locator.Datadir, "datadir", "/var/lib/mysql", "")
	flag.StringVar(&d.locator.Socket, "socket", "/run/mysqld/mysqld.sock", "")
	flag.StringVar(&d.locator.PIDFile, "pid-file", "/run/mysqld/mysqld.pid", "")
	flag.Parse()

	logger := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelDebug}))
	systemd, err := service.NewSystemd(service.SystemdOptions{
		Unit:     *unit,
		HoldFile: service.HoldPath(d.stateDir),
		Logger:   logger,
	})
	if err != nil {
		logger.Error("driver", "error", err)
		os.Exit(2)
	}
	d.systemd = systemd

	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	d.runOperations(ctx, flag.Args())

	if err := json.NewEncoder(os.Stdout).Encode(d.result); err != nil {
		os.Exit(2)
	}
}

// runOperations runs the operations in order until one fails, and stores their duration and error in d.result.
func (d *driver) runOperations(ctx context.Context, operations []string) {
	start := time.Now()
	for _, operation := range operations {
		if err := d.runOperation(ctx, operation); err != nil {
			d.result.Error = err.Error()
			d.result.IsRefused = errors.Is(err, service.ErrRefused)
			d.result.IsOtherProcess = errors.Is(err, service.ErrOtherProcess)
			break
		}
	}
	d.result.Seconds = time.Since(start).Seconds()
}

// runOperation runs one operation from the command line. Queries store their answer in d.result.
func (d *driver) runOperation(ctx context.Context, operation string) (err error) {
	switch operation {
	case "check":
		return d.systemd.Check(ctx)
	case "status":
		d.result.Status, err = d.systemd.Status(ctx)
		return err
	case "person":
		_, d.result.OperatorAction, err = d.systemd.OperatorActive(ctx)
		return err
	case "hold":
		return d.systemd.InhibitStart(ctx)
	case "start":
		return d.systemd.Start(ctx)
	case "kill", "shutdown":
		return d.stopMysqld(ctx, service.StopMode(operation))
	case "prove":
		return d.verifyExchange()
	case "lock":
		return d.holdStateLock()
	}
	return errors.New("unknown command " + operation)
}

func (d *driver) stopMysqld(ctx context.Context, mode service.StopMode) error {
	process, err := d.waitForMysqld(ctx)
	if err != nil {
		return err
	}
	defer process.Close()
	return d.systemd.Stop(ctx, process, mode)
}

// verifyExchange tests that this process can exchange directories in the datadir's staging area, as the safety check
// staging-place does.
func (d *driver) verifyExchange() error {
	area, err := datadir.StagingAreaFor(d.locator.Datadir, "")
	if err != nil {
		return err
	}
	return area.VerifyExchange()
}

// holdStateLock imitates a running sidecar by locking the state directory for an hour.
func (d *driver) holdStateLock() error {
	if _, err := statedir.Lock(d.stateDir, 0); err != nil {
		return err
	}
	time.Sleep(time.Hour)
	return nil
}

// waitForMysqld returns the mysqld process. It retries while the unit is running, because a server that has just
// started cannot be identified yet.
func (d *driver) waitForMysqld(ctx context.Context) (*service.Process, error) {
	for {
		process, findErr := service.FindProcess(ctx, d.locator)
		if findErr == nil {
			return process, nil
		}

		status, statusErr := d.systemd.Status(ctx)
		if statusErr == nil && status.PID != 0 {
			if booting, err := service.FindBooting(status.PID, d.locator.Datadir, d.locator.Datadir); err == nil {
				return booting, nil
			}
		}

		if statusErr != nil || !status.Running || ctx.Err() != nil {
			return nil, errors.Join(findErr, statusErr)
		}
		time.Sleep(5 * time.Millisecond)
	}
}
