package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"resilver/cmd/internal/container"
	"resilver/config"
	"resilver/config/quote"
	"resilver/config/secret"
	"resilver/healing/backup"
)

// backupSource holds the flags that say where backups are read from. Such commands need no sidecar.
type backupSource struct {
	configFile string
	from       string
	s3         config.S3
	identity   string
}

func (s *backupSource) addFlags(c *cobra.Command) {
	addConfigFlag(c, &s.configFile)
	c.Flags().StringVar(&s.from, "from", "", "directory or s3://BUCKET/PREFIX to read instead of backup.store and backup.dirs")
	c.Flags().StringVar(&s.s3.Endpoint, "s3-endpoint", "", "URL of the S3 server; credentials then come from the AWS_* variables or ~/.aws/credentials")
	c.Flags().StringVar(&s.s3.Region, "s3-region", "", "region of the S3 bucket")
	c.Flags().StringVar(&s.s3.CAFile, "s3-ca-file", "", "PEM file with the CA of the S3 server")
}

func addIdentityFlag(c *cobra.Command, path *string) {
	c.Flags().StringVar(path, "identity", "", "age identity file, instead of backup.age.identity_file")
}

// readIdentity returns the content of the file of --identity, for the sidecar. It is zero if path is empty.
func readIdentity(path string) (secret.Secret, error) {
	if path == "" {
		return secret.Secret{}, nil
	}
	identity, err := secret.FromFile(path)
	if err != nil {
		return identity, &usageError{fmt.Errorf("--identity: %w", err)}
	}
	return identity, nil
}

// flagWords returns the flags with which another command reads the same backups.
func (s *backupSource) flagWords() (words []string) {
	if s.configFile != defaultConfig {
		words = append(words, "--config", s.configFile)
	}
	for _, flag := range [][]string{{"--from", s.from}, {"--s3-endpoint", s.s3.Endpoint}, {"--s3-region", s.s3.Region},
		{"--s3-ca-file", s.s3.CAFile}, {"--identity", s.identity}} {
		if flag[1] != "" {
			words = append(words, flag...)
		}
	}
	return words
}

// restoreBeforeCommand returns the command that serves the data as it was just before a transaction. backupID may be empty.
func (s *backupSource) restoreBeforeCommand(backupID, gtid string) string {
	words := []string{"resilver", "restore"}
	if backupID != "" {
		words = append(words, backupID)
	}
	return quote.Shell(slices.Concat(words, []string{"--to", "/var/tmp/restore", "--serve"}, s.flagWords(), []string{"--before", gtid})...)
}

// loadBackupConfig returns the configuration file's settings, with the flags applied. The default file is not needed with
// --from or if optional is set. Without it, only the section backup of the result is filled in.
func (a *app) loadBackupConfig(c *cobra.Command, s *backupSource, optional bool) (*config.Config, error) {
	cfg, err := config.LoadFile(s.configFile)
	if errors.Is(err, fs.ErrNotExist) && !c.Flags().Changed("config") {
		if generated, containerErr := config.LoadFile(container.ConfigPath); containerErr == nil {
			cfg, err = generated, nil
		}
	}
	if err != nil {
		if c.Flags().Changed("config") || !optional && s.from == "" {
			return nil, &usageError{hintIfNotExist(err, "name the backups' place with --from DIR or --from s3://BUCKET/PREFIX, or a file with --config FILE")}
		}
		if !errors.Is(err, fs.ErrNotExist) {
			a.warnf("%s is ignored: %s", s.configFile, errorLines(err)[0])
		}
		cfg = &config.Config{}
	}

	b := &cfg.Backup
	if s.from != "" {
		b.Store, b.Dirs = s.from, nil
		if _, _, isS3 := b.Bucket(); !isS3 && strings.Contains(s.from, "://") {
			return nil, &usageError{errors.New("--from takes a directory or s3://BUCKET/PREFIX; give the URL of an S3 server with --s3-endpoint")}
		} else if !isS3 {
			b.Store = absolute(s.from)
		}
	}

	if s.s3.Endpoint != "" && s.s3.Endpoint != b.S3.Endpoint {
		b.S3 = config.S3{Endpoint: s.s3.Endpoint} // the file's credentials are for another server
	}
	if b.S3 == (config.S3{}) {
		b.S3.Endpoint = cmp.Or(a.getenv("AWS_ENDPOINT_URL_S3"), a.getenv("AWS_ENDPOINT_URL"))
	}
	b.S3.Region = cmp.Or(s.s3.Region, b.S3.Region, a.getenv("AWS_REGION"), a.getenv("AWS_DEFAULT_REGION"))
	b.S3.CAFile = cmp.Or(absolute(s.s3.CAFile), b.S3.CAFile, a.getenv("AWS_CA_BUNDLE"))
	if problem := b.S3.EndpointProblem(); problem != "" {
		return nil, &usageError{errors.New("--s3-endpoint or AWS_ENDPOINT_URL: " + problem)}
	}
	b.Age.IdentityFile = cmp.Or(absolute(s.identity), b.Age.IdentityFile)
	return cfg, nil
}

// absolute returns path as an absolute path. The empty path stays empty.
func absolute(path string) string {
	if abs, err := filepath.Abs(path); path != "" && err == nil {
		return abs
	}
	return path
}

func (a *app) getenv(name string) string {
	for _, entry := range a.Environ {
		if value, found := strings.CutPrefix(entry, name+"="); found {
			return value
		}
	}
	return ""
}

func (a *app) warnf(format string, args ...any) {
	safeFprintf(a.Stderr, "resilver: warning: "+format+"\n", args...)
}

// backupPlaces names the places in which backups are looked for.
func backupPlaces(cfg config.Backup) string {
	return strings.Join(slices.DeleteFunc(append([]string{cfg.Store}, cfg.Dirs...), func(place string) bool { return place == "" }), " or ")
}

// listBackups is [backup.List], but fails if no place is configured.
func listBackups(ctx context.Context, cfg config.Backup) ([]*backup.Backup, error) {
	if backupPlaces(cfg) == "" {
		return nil, &usageError{errors.New("neither backup.store nor backup.dirs is set: name the backups' place with --from DIR or --from s3://BUCKET/PREFIX")}
	}
	return backup.List(ctx, cfg)
}

var errNoBackup = errors.New("there is no backup")

// backupsOfCluster returns the backups of the configured cluster, newest first, without those of a predecessor of the same
// name. Without a configuration file, all backups must be of one cluster. It fails if any place is unreadable, because
// that may hold a newer one.
func backupsOfCluster(ctx context.Context, cfg *config.Config) ([]*backup.Backup, error) {
	backups, err := listBackups(ctx, cfg.Backup)
	if err != nil {
		return nil, err
	}
	if len(backups) == 0 {
		return nil, fmt.Errorf("%w in %s: name another place with --from", errNoBackup, backupPlaces(cfg.Backup))
	}

	sameCluster := func(newest *backup.Backup) []*backup.Backup {
		return slices.DeleteFunc(backups, func(b *backup.Backup) bool { return b.Cluster != newest.Cluster || b.ClusterID != newest.ClusterID })
	}
	var clusters []string
	for _, b := range backups {
		if b.Cluster == cfg.Cluster.Name {
			return sameCluster(b), nil
		}
		clusters = append(clusters, b.Cluster)
	}
	clusters = slices.Compact(slices.Sorted(slices.Values(clusters)))
	if cfg.Cluster.Name == "" && len(clusters) == 1 {
		return sameCluster(backups[0]), nil
	}

	problem := "several clusters"
	if cfg.Cluster.Name != "" {
		problem = "other clusters than " + cfg.Cluster.Name
	}
	return nil, &usageError{fmt.Errorf("the backups in %s are of %s (%s): give the ID of one that `resilver backup list` shows",
		backupPlaces(cfg.Backup), problem, strings.Join(clusters, ", "))}
}
