package store

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"resilver/config"
	"resilver/config/secret"
	"resilver/watchdog/sys/safefile"
)

const amazonEndpoint = "https://s3.amazonaws.com"

// s3Store is a store under a prefix of an S3 bucket.
type s3Store struct {
	client minio.Core
	bucket string
	prefix string // empty, or ending in a slash

	credentials *credentials.Credentials
	transport   *idleTransport
	retryLimit  time.Duration // with OutlastOutages
}

func newS3(bucket, prefix string, cfg config.S3) (*s3Store, error) {
	endpoint, err := url.Parse(cmp.Or(cfg.Endpoint, amazonEndpoint))
	if err != nil {
		return nil, errors.New("backup.s3.endpoint is not a URL")
	}
	creds, err := s3Credentials(cfg)
	if err != nil {
		return nil, err
	}

	secure := endpoint.Scheme != "http"
	transport, err := minio.DefaultTransport(secure)
	if err != nil {
		return nil, err
	}
	transport.DialContext = dialer.DialContext
	transport.ResponseHeaderTimeout = 0 // idleTransport sets the limit
	if cfg.CAFile != "" {
		pem, err := safefile.ReadConfigFile(cfg.CAFile)
		if err != nil {
			return nil, fmt.Errorf("backup.s3.ca_file: %w", err)
		}
		pool := x509.NewCertPool()
		if !pool.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("backup.s3.ca_file: %s contains no PEM certificate", cfg.CAFile)
		}
		transport.TLSClientConfig = &tls.Config{RootCAs: pool, MinVersion: tls.VersionTLS12}
	}

	idle := &idleTransport{transport, idleTimeout}
	client, err := minio.NewCore(endpoint.Host, &minio.Options{Creds: creds, Secure: secure, Region: cfg.Region, Transport: idle, MaxRetries: 1})
	if err != nil {
		return nil, err
	}
	if prefix != "" {
		prefix += "/"
	}
	return &s3Store{client: *client, bucket: bucket, prefix: prefix, credentials: creds, transport: idle, retryLimit: StallTimeout}, nil
}

// s3Credentials returns the credentials of the configuration, or else those of the AWS environment variables or the AWS
// credentials file. Only backup.s3.instance_role makes it use a metadata service.
func s3Credentials(cfg config.S3) (*credentials.Credentials, error) {
	switch {
	case cfg.AccessKeyID != "":
		key, err := secret.FromFile(cfg.SecretAccessKeyFile)
		if err != nil {
			return nil, fmt.Errorf("backup.s3.secret_access_key_file: %w", err)
		}
		return credentials.NewStaticV4(cfg.AccessKeyID, key.Reveal(), ""), nil
	case cfg.InstanceRole:
		return credentials.NewIAM(""), nil
	}

	creds := credentials.NewChainCredentials([]credentials.Provider{&credentials.EnvAWS{}, &credentials.FileAWSCredentials{}})
	if value, err := creds.GetWithContext(nil); err != nil || value.AccessKeyID == "" || value.SecretAccessKey == "" {
		return nil, errors.New("no S3 credentials are in the configuration, the AWS environment variables or the AWS credentials file: " +
			"set backup.s3.access_key_id and backup.s3.secret_access_key_file")
	}
	return creds, nil
}

func (s *s3Store) String() string { return strings.TrimSuffix("s3://"+s.bucket+"/"+s.prefix, "/") }

func (s *s3Store) DeleteUnfinished(ctx context.Context, dir string, files ...string) error {
	// MinIO lists only the uploads of an exact key.
	prefix := s.prefix + dir + "/"
	for _, file := range append([]string{""}, files...) {
		uploads, err := s.listUploads(ctx, prefix+file)
		for _, upload := range uploads {
			// A deeper key belongs to a store whose prefix is inside this one.
			if file, inDir := strings.CutPrefix(upload.Key, prefix); err == nil && inDir && isValidPart(file) {
				err = s.abort(ctx, upload.Key, upload.UploadID)
			}
		}
		if errors.Is(err, fs.ErrPermission) || isNotImplemented(err) {
			return nil // Probe reports it, and a lifecycle rule can do the work
		} else if err != nil {
			return err
		}
	}
	return nil
}

// listUploads returns unfinished uploads. One page is enough: a directory has one for each killed process.
func (s *s3Store) listUploads(ctx context.Context, prefix string) (uploads []minio.ObjectMultipartInfo, _ error) {
	err := s.retry(ctx, func() error {
		found, err := s.client.ListMultipartUploads(ctx, s.bucket, prefix, "", "", "", PageObjects)
		uploads = found.Uploads
		return err
	})
	return uploads, s3Error(err)
}

func isNotImplemented(err error) bool {
	response, _ := errors.AsType[minio.ErrorResponse](err)
	return response.StatusCode == http.StatusNotImplemented || response.Code == "NotImplemented"
}

// refusal is an error that is also fs.ErrPermission.
type refusal struct{ error }

func (refusal) Is(target error) bool { return target == fs.ErrPermission }
func (r refusal) Unwrap() error      { return r.error }

// s3Error translates an error of the client into those of [Store], or adds the fix.
func s3Error(err error) error {
	switch response := minio.ToErrorResponse(err); {
	case err == nil:
		return nil
	case response.Code == minio.NoSuchKey:
		return fs.ErrNotExist
	case response.Code == minio.NoSuchBucket:
		return errors.New("the bucket does not exist: create it, or correct backup.store")
	case response.Code == "InvalidObjectState":
		return refusal{errors.New("the object is in cold storage: restore it with the provider's tools first")}
	case response.StatusCode == http.StatusForbidden, strings.HasPrefix(response.Code, "KMS."):
		return refusal{fmt.Errorf("the server refuses access (%s): check the credentials in backup.s3 and their permissions: %w", response.Code, err)}
	case response.Code != "":
		return fmt.Errorf("the server answers %s: %w", response.Code, err)
	case errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded):
		return err
	}
	// Not wrapped, because io.EOF from a closed connection must not look like the end of an object.
	return errors.New("the request failed: check backup.s3.endpoint and the network: " + err.Error())
}
