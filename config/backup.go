package config

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"filippo.io/age"

	"resilver/config/quote"
	"resilver/config/secret"
)

// Backup configures where backups are stored, when they are taken and how long they stay.
type Backup struct {
	Dirs     []string      `yaml:"dirs"`     // for `resilver backup --to`, including their subdirectories
	Store    string        `yaml:"store"`    // a directory, or s3://bucket/prefix; empty: none
	Schedule string        `yaml:"schedule"` // see [Backup.CronSchedule]
	Keep     time.Duration `yaml:"keep"`     // a time window
	// KeepWeekly and KeepMonthly are the numbers of past calendar weeks and months of which one backup stays.
	KeepWeekly  int `yaml:"keep_weekly"`
	KeepMonthly int `yaml:"keep_monthly"`
	// ArchiveBinlogs makes the primary store its transactions once per ArchiveInterval.
	ArchiveBinlogs  bool          `yaml:"archive_binlogs"`
	ArchiveInterval time.Duration `yaml:"archive_interval"`
	TestSchedule    string        `yaml:"test_schedule"` // of restore tests; has an effect only with Store
	// CompressionThreads is how many cores compress or decompress a backup; see [Backup.Threads].
	CompressionThreads int `yaml:"compression_threads"`
	S3                 S3  `yaml:"s3"`
	Age                Age `yaml:"age"`
}

// S3 configures the access to an s3:// store.
type S3 struct {
	Endpoint            string `yaml:"endpoint"` // a URL; empty: Amazon S3
	Region              string `yaml:"region"`
	AccessKeyID         string `yaml:"access_key_id"`
	SecretAccessKeyFile string `yaml:"secret_access_key_file"` // secret
	InstanceRole        bool   `yaml:"instance_role"`          // the cloud's metadata service provides the credentials
	CAFile              string `yaml:"ca_file"`
}

// Age configures the encryption of the backups in the store.
type Age struct {
	Recipients   []string `yaml:"recipients"`    // public keys; empty: no encryption
	IdentityFile string   `yaml:"identity_file"` // secret; needed only to restore
	// AllowPlaintext lets a node without Recipients write to the store although its cluster encrypts, or has done so.
	AllowPlaintext bool `yaml:"allow_plaintext"`

	// Identity cannot be set in YAML. An operator supplies it for one operation, in which it replaces IdentityFile.
	Identity secret.Secret `json:"-"`
}

var (
	bucketName = regexp.MustCompile(`^[a-z0-9][a-z0-9.-]{1,61}[a-z0-9]$`)
	keyPrefix  = regexp.MustCompile(`^([\w=+-][\w.=+-]*(/|$))*$`)
)

// minBackupWindow rejects values such as 6m, which means minutes and not months.
const minBackupWindow = time.Hour

// maxCompressionThreads limits the memory that a mistyped backup.compression_threads can claim.
const maxCompressionThreads = 64

// Threads returns how many threads compress or decompress a backup in a process that may use this many cores. The default
// leaves half of them to mysqld, unless there are only two or three. It stops at four, which outrun most stores.
func (b Backup) Threads(cores int) int {
	if b.CompressionThreads > 0 {
		return min(b.CompressionThreads, cores)
	}
	return min(max(cores/2, 2), 4, cores)
}

// maxKeptPeriods is 100 years of months. A hold outlasts the setting, so a slip of the finger should not pass.
const maxKeptPeriods = 1200

// backupWindowExample completes "use ..." in the fix for backup.keep.
const backupWindowExample = "a duration such as 14d; to keep one backup of each week or month, set backup.keep_weekly or backup.keep_monthly"

// Bucket splits an s3:// store into its bucket and its prefix, which has no slash at either end. isS3 is false for any
// other store.
func (b Backup) Bucket() (bucket, prefix string, isS3 bool) {
	rest, isS3 := strings.CutPrefix(b.Store, "s3://")
	if !isS3 {
		return "", "", false
	}
	bucket, prefix, _ = strings.Cut(rest, "/")
	return bucket, strings.TrimSuffix(prefix, "/"), true
}

// parseBackupWindow parses backup.keep. Other tools take a count there, so a bare number gets an explanation.
func parseBackupWindow(text string) (time.Duration, error) {
	if _, err := strconv.ParseFloat(strings.TrimSpace(text), 64); err == nil {
		return 0, errors.New("this is a time window, not a number of backups, so it needs a unit")
	}
	return ParseDuration(text)
}

// LongestRetention returns the age up to which a scheduled backup may be needed. The one that the window begins with is
// older than Keep, by up to the time between two backups.
func (b Backup) LongestRetention(now time.Time) time.Duration {
	const day = 24 * time.Hour
	var longestGap time.Duration
	if schedule, _ := b.CronSchedule(); schedule != nil {
		previous := schedule.Next(now)
		for range 100 {
			next := schedule.Next(previous)
			longestGap, previous = max(longestGap, next.Sub(previous)), next
		}
	}

	longest := b.Keep + longestGap
	if b.KeepWeekly > 0 {
		longest = max(longest, time.Duration(b.KeepWeekly+1)*7*day)
	}
	if b.KeepMonthly > 0 {
		longest = max(longest, time.Duration(b.KeepMonthly+1)*31*day)
	}
	return longest
}

// FormatKeep spells a value of backup.keep as an operator would.
func FormatKeep(keep time.Duration) string {
	if keep%day == 0 {
		return fmt.Sprintf("%dd", keep/day)
	}
	return formatValue(reflect.ValueOf(keep))
}

// BackupFromKeys returns the default backup section with keys such as backup.store set to values in YAML, and its
// problems. It accesses no file, so it also serves a host that is not a node.
func BackupFromKeys(keys map[string]string) (Backup, Problems) {
	var text []byte
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		text = fmt.Appendf(text, "%s: %s\n", key, keys[key])
	}

	c := Default()
	c.origin = origin{text: text, positions: map[string]position{}}
	problems, _ := c.parse(text)
	k := &checker{origin: c.origin}
	c.checkBackup(k)
	return c.Backup, c.origin.blameInvisible(append(problems, dropKnownPaths(k.found, problems)...))
}

// checkBackup checks the section backup. Messages omit values into which a secret may have been pasted.
func (c *Config) checkBackup(k *checker) {
	b := c.Backup
	for i, dir := range b.Dirs {
		k.requirePath(fmt.Sprintf("backup.dirs[%d]", i), dir, true)
	}

	bucket, prefix, isS3 := b.Bucket()
	switch {
	case isS3 && !bucketName.MatchString(bucket):
		k.report("backup.store", "the bucket name is not valid", "use s3://BUCKET/PREFIX, with 3 to 63 lower-case letters, digits, dots and hyphens in BUCKET; set the server and the credentials in backup.s3")
	case isS3 && !keyPrefix.MatchString(prefix):
		k.report("backup.store", "the prefix is not valid", "use letters, digits and . _ - = +, with single slashes between names that do not begin with a dot")
	case isS3:
	case strings.Contains(b.Store, "://"):
		k.report("backup.store", "this kind of URL is not supported", "use an absolute path or s3://BUCKET/PREFIX; set the URL of an S3 server in backup.s3.endpoint")
	default:
		k.requirePath("backup.store", b.Store, false)
	}

	if schedule, err := b.CronSchedule(); err != nil {
		k.report("backup.schedule", err.Error(), "use a five-field cron expression, such as CRON_TZ=Europe/Berlin 0 2 * * *; the default time zone is UTC")
	} else if schedule != nil && b.Store == "" {
		k.report("backup.schedule", "scheduled backups need a store", "set backup.store to a directory that all nodes mount, or to s3://BUCKET/PREFIX")
	}
	if b.Keep < minBackupWindow {
		k.report("backup.keep", fmt.Sprintf("%v is too short", b.Keep), "the minimum is 1h, and m means minutes: use "+backupWindowExample)
	}
	for _, kept := range []struct {
		key   string
		count int
	}{{"backup.keep_weekly", b.KeepWeekly}, {"backup.keep_monthly", b.KeepMonthly}} {
		if kept.count < 0 || kept.count > maxKeptPeriods {
			k.report(kept.key, fmt.Sprintf("%d is out of range", kept.count), fmt.Sprintf("use a count from 1 to %d, or 0 for none", maxKeptPeriods))
		}
	}
	if b.ArchiveBinlogs && strings.TrimSpace(b.Schedule) == "" {
		k.report("backup.archive_binlogs", "binary logs are replayed onto scheduled backups, and expire with them", "set backup.schedule, such as \"0 2 * * *\"")
	}
	if _, err := b.TestCronSchedule(); err != nil {
		k.report("backup.test_schedule", err.Error(), "use a five-field cron expression, such as CRON_TZ=Europe/Berlin 0 5 * * 0; the default time zone is UTC")
	}
	if b.ArchiveInterval < time.Second || b.ArchiveInterval > time.Hour {
		k.report("backup.archive_interval", fmt.Sprintf("%v is out of range", b.ArchiveInterval), "use between 1s and 1h")
	}
	if b.CompressionThreads < 0 || b.CompressionThreads > maxCompressionThreads {
		k.report("backup.compression_threads", fmt.Sprintf("%d is out of range", b.CompressionThreads), fmt.Sprintf("use between 1 and %d, or 0 for the default", maxCompressionThreads))
	}

	b.S3.check(k)
	b.Age.check(k)
}

// EndpointProblem says why Endpoint is invalid, without quoting it. It returns "" for a valid or empty one.
func (s S3) EndpointProblem() string {
	u, err := url.Parse(s.Endpoint)
	if s.Endpoint != "" && (err != nil || u.Scheme != "https" && u.Scheme != "http" || u.Hostname() == "" || strings.TrimSuffix(s.Endpoint, "/") != u.Scheme+"://"+u.Host) {
		return "use https://HOST or https://HOST:PORT, without a bucket or credentials"
	}
	return ""
}

func (s S3) check(k *checker) {
	if fix := s.EndpointProblem(); fix != "" {
		k.report("backup.s3.endpoint", "the value is not the URL of a server", fix)
	}
	if (s.AccessKeyID == "") != (s.SecretAccessKeyFile == "") {
		k.report("backup.s3", "only one of access_key_id and secret_access_key_file is set", "set both or neither")
	}
	if s.InstanceRole && s.AccessKeyID != "" {
		k.report("backup.s3.instance_role", "conflicts with backup.s3.access_key_id", "keep one")
	}
	k.requireSecretPath("backup.s3.secret_access_key_file", s.SecretAccessKeyFile)
	k.requirePath("backup.s3.ca_file", s.CAFile, false)
}

// ParseRecipients returns the public keys, or nil if there are none. Its errors do not quote them, because one may be a
// private key.
func (a Age) ParseRecipients() ([]age.Recipient, error) {
	if len(a.Recipients) == 0 {
		return nil, nil
	}
	//nolint:staticcheck // age 1.1, which distributions ship, has only the deprecated X25519 keys
	recipients, err := age.ParseRecipients(strings.NewReader(strings.Join(a.Recipients, "\n")))
	if err != nil {
		return nil, errors.New("the value is not an age public key")
	}
	if _, err := age.Encrypt(io.Discard, recipients...); err != nil {
		return nil, fmt.Errorf("age cannot encrypt to these keys: %w", err)
	}
	return recipients, nil
}

func (a Age) check(k *checker) {
	before := len(k.found)
	for i, recipient := range a.Recipients {
		path := fmt.Sprintf("backup.age.recipients[%d]", i)
		if strings.Contains(recipient, "AGE-SECRET-KEY-") {
			k.report(path, "this is a private key", "use its public key, which `age-keygen -y FILE` prints")
		} else if _, err := (Age{Recipients: []string{recipient}}).ParseRecipients(); err != nil {
			k.report(path, err.Error(), "use the key that `age-keygen -y FILE` prints, which begins with age1")
		}
	}
	if _, err := a.ParseRecipients(); err != nil && len(k.found) == before {
		k.report("backup.age.recipients", err.Error(), "use either only post-quantum keys (age1pq1...) or none")
	}
	k.requireSecretPath("backup.age.identity_file", a.IdentityFile)
}

// requireSecretPath reports a problem unless file is empty or an absolute path. The message omits the value, which may
// be the secret itself.
func (k *checker) requireSecretPath(path, file string) {
	if file != "" && !filepath.IsAbs(file) {
		k.report(path, "the value is not an absolute path", "store the secret in a file with mode 0600, and set this key to that path")
	}
}

// checkBackupFiles checks the files that the section backup names. The problems are only warnings, because broken
// backups must not keep the sidecar down. It does not access the store, whose mount may hang.
func (c *Config) checkBackupFiles(k *checker) {
	b := c.Backup
	for path, file := range map[string]string{"backup.s3.secret_access_key_file": b.S3.SecretAccessKeyFile, "backup.age.identity_file": b.Age.IdentityFile} {
		switch err := secret.CheckFile(file); {
		case file == "" || err == nil:
		case errors.Is(err, fs.ErrNotExist):
			k.report(path, "the file does not exist", "create it with mode 0600")
		case errors.Is(err, secret.ErrExposed):
			k.report(path, err.Error(), "chmod 600 "+quote.Shell(file))
		default:
			k.report(path, err.Error(), "store the secret in a file that the sidecar's user can read")
		}
	}
	if _, err := os.Stat(b.S3.CAFile); b.S3.CAFile != "" && err != nil {
		k.report("backup.s3.ca_file", fmt.Sprintf("%s is not accessible: %v", b.S3.CAFile, errors.Unwrap(err)), "use the path of the PEM file")
	}
	if b.Age.AllowPlaintext && len(b.Age.Recipients) > 0 {
		k.report("backup.age.allow_plaintext", "has no effect, because backup.age.recipients is set", "remove this key, or the recipients to turn encryption off")
	}
	if _, _, isS3 := b.Bucket(); !isS3 && b.S3 != (S3{}) {
		k.report("backup.s3", "has no effect, because backup.store is not an S3 bucket", "set backup.store to s3://BUCKET/PREFIX, or remove this section")
	}
}

// WithIdentity returns the settings with the text of an age identity file, which may be zero.
func (b Backup) WithIdentity(identity secret.Secret) Backup {
	b.Age.Identity = identity
	return b
}
