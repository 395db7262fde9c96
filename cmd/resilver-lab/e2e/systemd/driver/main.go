// Command driver lets a test call healing/node/service inside a test machine. It performs one operation on a
// systemd unit and prints the result as JSON. It may import the product, which never imports it.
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

// Result is what came of it.
type Result struct {
	Status  service.Status
	Person  string
	Error   string
	Refused bool // ErrRefused
	Other   bool // ErrOtherProcess
	Seconds float64
}

func main() {
	var unit, state string
	var id service.ProcessLocator
	flag.StringVar(&unit, "unit", "mysql.service", "")
	flag.StringVar(&state, "state", "/var/lib/resilver", "")
	flag.StringVar(&id.Datadir, "datadir", "/var/lib/mysql", "")
	flag.StringVar(&id.Socket, "socket", "/run/mysqld/mysqld.sock", "")
	flag.StringVar(&id.PIDFile, "pid-file", "/run/mysqld/mysqld.pid", "")
	flag.Parse()
	logger := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelDebug}))
	s, err := service.NewSystemd(service.SystemdOptions{Unit: unit, HoldFile: service.HoldPath(state), Logger: logger})
	if err != nil {
		logger.Error("driver", "error", err)
		os.Exit(2)
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	var r Result
	begun := time.Now()
	for _, word := range flag.Args() {
		if err = runOperation(ctx, s, id, state, word, &r); err != nil {
			break
		}
	}
	r.Seconds = time.Since(begun).Seconds()
	if err != nil {
		r.Error, r.Refused, r.Other = err.Error(), errors.Is(err, service.ErrRefused), errors.Is(err, service.ErrOtherProcess)
	}
	if err := json.NewEncoder(os.Stdout).Encode(r); err != nil {
		os.Exit(2)
	}
}

func runOperation(ctx context.Context, s *service.Systemd, id service.ProcessLocator, state, word string, r *Result) (err error) {
	switch word {
	case "check":
		return s.Check(ctx)
	case "status":
		r.Status, err = s.Status(ctx)
		return err
	case "person":
		_, r.Person, err = s.OperatorActive(ctx)
		return err
	case "hold":
		return s.InhibitStart(ctx)
	case "start":
		return s.Start(ctx)
	case "kill", "shutdown":
		p, err := waitForMysqld(ctx, s, id)
		if err != nil {
			return err
		}
		defer p.Close()
		return s.Stop(ctx, p, service.StopMode(word))
	case "prove": // guard staging-place: the exchange works from here
		place, err := datadir.StagingAreaFor(id.Datadir, "")
		if err == nil {
			err = place.VerifyExchange()
		}
		return err
	case "lock": // as a running sidecar
		_, err := statedir.Lock(state, 0)
		if err == nil {
			time.Sleep(time.Hour)
		}
		return err
	}
	return errors.New("unknown command " + word)
}

// waitForMysqld waits for what identifies a server that has just been started.
func waitForMysqld(ctx context.Context, s *service.Systemd, id service.ProcessLocator) (*service.Process, error) {
	for {
		p, err := service.FindProcess(ctx, id)
		if err == nil {
			return p, nil
		}
		st, asked := s.Status(ctx)
		if asked == nil && st.PID != 0 {
			if p, booting := service.FindBooting(st.PID, id.Datadir, id.Datadir); booting == nil {
				return p, nil
			}
		}
		if asked != nil || !st.Running || ctx.Err() != nil {
			return nil, errors.Join(err, asked)
		}
		time.Sleep(5 * time.Millisecond)
	}
}
