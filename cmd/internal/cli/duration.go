package cli

import (
	"time"

	"github.com/spf13/cobra"

	"resilver/config"
)

// addDurationFlag defines a flag that accepts the same durations as the configuration file.
func addDurationFlag(c *cobra.Command, target *time.Duration, name string, defaultValue time.Duration, usage string) {
	*target = defaultValue
	c.Flags().Var((*durationValue)(target), name, usage)
}

type durationValue time.Duration

func (d *durationValue) Type() string { return "duration" }

func (d *durationValue) Set(text string) error {
	parsed, err := config.ParseDuration(text)
	if err != nil {
		return err
	}

	*d = durationValue(parsed)
	return nil
}

func (d *durationValue) String() string {
	if *d == 0 {
		return "0" // --help hides a default value of "0", but not one of "0s"
	}
	return time.Duration(*d).String()
}
