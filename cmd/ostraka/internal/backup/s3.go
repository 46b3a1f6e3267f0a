package backup

import (
	"bytes"
	"cmp"
	"context"
	"crypto/md5"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"os"
	"path"
	"path/filepath"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/s3utils"
	"gopkg.in/ini.v1"
)

// S3Config says how to reach S3-compatible storage. What it leaves empty comes from the usual AWS variables, and then
// from the profile in the AWS files.
type S3Config struct {
	// Endpoint is the server's URL. It has no default, and no other host is ever contacted.
	Endpoint string
	Region   string
	// LookupEnv reads a variable; nil: none is set.
	LookupEnv func(string) (string, bool)
}

func (c S3Config) env(name string) string {
	if c.LookupEnv == nil {
		return ""
	}
	value, _ := c.LookupEnv(name)
	return strings.TrimSpace(value) // a secret made from a file often ends with a newline
}

// profile returns the keys of the AWS profile in use. The library's own reader of these files is not used, because a
// profile can make it run programs and contact other hosts.
func (c S3Config) profile() (map[string]string, error) {
	name, keys := cmp.Or(c.env("AWS_PROFILE"), "default"), make(map[string]string)
	for _, source := range []struct{ variable, file string }{
		{"AWS_CONFIG_FILE", "config"}, {"AWS_SHARED_CREDENTIALS_FILE", "credentials"},
	} {
		location := c.env(source.variable)
		if home := c.env("HOME"); location == "" && home != "" {
			location = filepath.Join(home, ".aws", source.file)
		}
		text, err := os.ReadFile(location)
		if errors.Is(err, fs.ErrNotExist) || err != nil && c.env(source.variable) == "" {
			continue
		} else if err != nil {
			return nil, err
		}
		parsed, err := ini.LoadSources(ini.LoadOptions{SpaceBeforeInlineComment: true, AllowNestedValues: true}, text)
		if err != nil {
			return nil, fmt.Errorf("%s is not a valid INI file", location) // the cause could quote a secret
		}
		for _, section := range []string{name, "profile " + name} {
			for _, key := range parsed.Section(section).Keys() {
				keys[key.Name()] = key.Value()
			}
		}
	}
	return keys, nil
}

// Retrieve implements credentials.Provider.
func (c S3Config) Retrieve() (credentials.Value, error) {
	v := credentials.Value{AccessKeyID: c.env("AWS_ACCESS_KEY_ID"), SecretAccessKey: c.env("AWS_SECRET_ACCESS_KEY"),
		SessionToken: c.env("AWS_SESSION_TOKEN"), SignerType: credentials.SignatureV4}
	if v.AccessKeyID == "" && v.SecretAccessKey == "" {
		keys, err := c.profile()
		if err != nil {
			return v, err
		}
		v.AccessKeyID, v.SecretAccessKey = keys["aws_access_key_id"], keys["aws_secret_access_key"]
		v.SessionToken = keys["aws_session_token"]
	}
	if v.AccessKeyID == "" || v.SecretAccessKey == "" {
		return v, errors.New("no S3 credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or put both keys " +
			"into the profile in ~/.aws/credentials")
	}
	return v, nil
}

// RetrieveWithCredContext implements credentials.Provider.
func (c S3Config) RetrieveWithCredContext(*credentials.CredContext) (credentials.Value, error) {
	return c.Retrieve()
}

// IsExpired implements credentials.Provider. The files are read for each request, so that keys can be rotated.
func (c S3Config) IsExpired() bool { return true }

// s3Timeout bounds one operation with its retries, so that a stalled connection cannot stop a backup for good.
const s3Timeout = 5 * time.Minute

// bucket is a Target in S3-compatible storage.
type bucket struct {
	core         *minio.Core
	name, prefix string
}

func openBucket(location string, c S3Config) (Target, error) {
	name, prefix, _ := strings.Cut(location, "/")
	if err := s3utils.CheckValidBucketName(name); err != nil {
		return nil, fmt.Errorf("%w: expected s3://BUCKET/PREFIX: %w", ErrTarget, err)
	}
	core, err := c.connect()
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrTarget, err)
	}
	return &bucket{core, name, strings.Trim(path.Clean("/"+prefix), "/")}, nil
}

func (c S3Config) connect() (*minio.Core, error) {
	keys, err := c.profile()
	if err != nil {
		return nil, err
	}
	endpoint, err := parseEndpoint(cmp.Or(c.Endpoint, c.env("AWS_ENDPOINT_URL_S3"), c.env("AWS_ENDPOINT_URL"),
		keys["endpoint_url"]))
	if err != nil {
		return nil, err
	}
	if _, err := c.Retrieve(); err != nil {
		return nil, err
	}
	transport, err := newTransport(cmp.Or(c.env("AWS_CA_BUNDLE"), keys["ca_bundle"]))
	if err != nil {
		return nil, err
	}
	core, err := minio.NewCore(endpoint.Host, &minio.Options{
		Creds:  credentials.New(c),
		Secure: endpoint.Scheme == "https",
		Region: cmp.Or(c.Region, s3utils.GetRegionFromURL(*endpoint), c.env("AWS_REGION"), c.env("AWS_DEFAULT_REGION"),
			keys["region"], "us-east-1"),
		Transport:    oneHost{endpoint.Hostname(), transport},
		BucketLookup: minio.BucketLookupPath,
	})
	if err != nil {
		return nil, err
	}
	core.SetS3EnableDualstack(strings.Contains(endpoint.Host, ".dualstack."))
	return core, nil
}

func parseEndpoint(text string) (*url.URL, error) {
	if text == "" {
		return nil, errors.New("no S3 endpoint: give --s3-endpoint or AWS_ENDPOINT_URL, such as " +
			"https://s3.eu-west-1.amazonaws.com")
	}
	if !strings.Contains(text, "://") {
		text = "https://" + text
	}
	u, err := url.Parse(text)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || u.User != nil ||
		strings.Trim(u.Path, "/") != "" || u.RawQuery != "" {
		return nil, errors.New("the S3 endpoint must be https://HOST[:PORT] or http://HOST[:PORT], and nothing more")
	}
	return u, nil
}

// newTransport uses no proxy. caFile, if given, replaces the system's certificate authorities.
func newTransport(caFile string) (*http.Transport, error) {
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if caFile != "" {
		pem, err := os.ReadFile(caFile)
		if err != nil {
			return nil, err
		}
		if config.RootCAs = x509.NewCertPool(); !config.RootCAs.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("%s holds no PEM certificate", caFile)
		}
	}
	return &http.Transport{
		DialContext:           (&net.Dialer{Timeout: 5 * time.Second}).DialContext,
		TLSClientConfig:       config,
		TLSHandshakeTimeout:   10 * time.Second,
		ResponseHeaderTimeout: 30 * time.Second,
		IdleConnTimeout:       time.Minute,
		MaxIdleConnsPerHost:   uploadsMax + 1,
		DisableCompression:    true,
	}, nil
}

// oneHost refuses requests to other hosts. The library derives Amazon's host names from the region.
type oneHost struct {
	host string
	next http.RoundTripper
}

func (o oneHost) RoundTrip(r *http.Request) (*http.Response, error) {
	if host := r.URL.Hostname(); !strings.EqualFold(host, o.host) {
		if r.Body != nil {
			r.Body.Close()
		}
		return nil, fmt.Errorf("the endpoint is %s, but the region's is %s: give that one", o.host, host)
	}
	return o.next.RoundTrip(r)
}

func (b *bucket) key(name string) string { return path.Join(b.prefix, name) }

func (b *bucket) Locate(name string) string { return "s3://" + path.Join(b.name, b.key(name)) }

// failed describes an error, which may be nil, as package os does.
func (b *bucket) failed(op, name string, err error) error {
	switch code := minio.ToErrorResponse(err).Code; {
	case err == nil:
		return nil
	case code == minio.NoSuchKey:
		err = fs.ErrNotExist
	case code != "":
		err = fmt.Errorf("%s: %w", code, err)
	}
	return &fs.PathError{Op: op, Path: b.Locate(name), Err: err}
}

func (b *bucket) Put(ctx context.Context, name string, data []byte) error {
	ctx, cancel := context.WithTimeout(ctx, s3Timeout)
	defer cancel()
	sum := md5.Sum(data) // the one checksum that every server checks, and that Object Lock accepts
	_, err := b.core.PutObject(ctx, b.name, b.key(name), bytes.NewReader(data), int64(len(data)),
		base64.StdEncoding.EncodeToString(sum[:]), "", minio.PutObjectOptions{DisableContentSha256: true})
	return b.failed("put", name, err)
}

func (b *bucket) Get(ctx context.Context, name string) (data []byte, err error) {
	ctx, cancel := context.WithTimeout(ctx, s3Timeout)
	defer cancel()
	for range 3 { // the library retries requests, but not a body that breaks off
		body, info, _, refused := b.core.GetObject(ctx, b.name, b.key(name), minio.GetObjectOptions{})
		if refused != nil {
			return nil, b.failed("get", name, refused)
		}
		data, err = readSized(body, info.Size)
		if body.Close(); err == nil {
			break
		}
	}
	return data, b.failed("get", name, err)
}

func (b *bucket) List(ctx context.Context, dir string) (entries []Entry, _ error) {
	ctx, cancel := context.WithTimeout(ctx, s3Timeout)
	defer cancel()
	prefix := strings.TrimPrefix(b.key(dir)+"/", "/")
	for object := range b.core.ListObjectsIter(ctx, b.name, minio.ListObjectsOptions{Prefix: prefix}) {
		if object.Err != nil {
			return nil, b.failed("list", dir, object.Err)
		}
		if name, isDir := strings.CutSuffix(strings.TrimPrefix(object.Key, prefix), "/"); name != "" {
			entries = append(entries, Entry{name, isDir, object.Size, object.LastModified})
		}
	}
	return entries, b.failed("list", dir, ctx.Err()) // the iterator just stops when ctx ends
}

func (b *bucket) Delete(ctx context.Context, name string) error {
	ctx, cancel := context.WithTimeout(ctx, s3Timeout)
	defer cancel()
	err := b.failed("delete", name, b.core.RemoveObject(ctx, b.name, b.key(name), minio.RemoveObjectOptions{}))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
