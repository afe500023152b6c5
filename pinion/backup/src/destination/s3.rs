//! A prefix of an S3 bucket as a destination. `object_store` needs tokio, which runs on one thread
//! of this destination and nowhere else.

mod timeouts;

use super::{Destination, Pending, S3Options, Storage, failed};
use crate::Error;
use bytes::Bytes;
use futures_channel::oneshot;
use futures_util::TryFutureExt as _;
use object_store::aws::{AmazonS3, AmazonS3Builder, Checksum};
use object_store::path::Path;
use object_store::{ClientOptions, GetOptions, ObjectStore as _, ObjectStoreExt as _, PutMode};
use pinion_types::cold_sort::ColdSort as _;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use timeouts::{Link, RETRY_MAX, SILENCE_MAX, TokioClock, is_passing, quick_tries, repeat};

const KEY_ID: &str = "AWS_ACCESS_KEY_ID";
const SECRET_KEY: &str = "AWS_SECRET_ACCESS_KEY";
const CHECKSUM: &str = "AWS_CHECKSUM_ALGORITHM";
/// The value of a variable with one of these words in its name appears in no message.
const SECRET_WORDS: [&str; 4] = ["KEY", "TOKEN", "SECRET", "PROXY_URL"];
/// Characters of a server's message that are shown at most.
const MESSAGE_CHARS_MAX: usize = 600;

impl S3Options {
    fn builder(&self, bucket: &str, client: ClientOptions) -> Result<AmazonS3Builder, String> {
        let has = |name| self.variables.contains_key(name);
        if !(self.instance_credentials || has(KEY_ID) && has(SECRET_KEY)) {
            return Err(format!(
                "the credentials for S3 are missing: set {KEY_ID} and {SECRET_KEY}, or pass \
                 --instance-credentials to use the role of this machine"
            ));
        }
        // Not every server has the bulk delete, and each request removes only one file anyway.
        let mut builder = AmazonS3Builder::new()
            .with_client_options(client.with_timeout_disabled())
            .with_disable_bulk_delete(true);
        // A bucket with Object Lock refuses a write without a checksum.
        if !has(CHECKSUM) {
            builder = builder.with_checksum_algorithm(Checksum::SHA256);
        }
        for (name, value) in &self.variables {
            if name == CHECKSUM && !self.sends_checksums() {
                continue;
            }
            let Ok(key) = name.to_ascii_lowercase().parse() else { continue };
            self.check(name, value)?;
            builder = builder.with_config(key, value);
        }
        Ok(builder.with_bucket_name(bucket).with_retry(quick_tries()))
    }

    /// Refuses values with which no request can be made. The message never has the value.
    fn check(&self, name: &str, value: &str) -> Result<(), String> {
        let is_in_header = ["KEY_ID", "ACCESS_KEY", "TOKEN", "REGION"];
        if is_in_header.iter().any(|end| name.ends_with(end))
            && !value.bytes().all(|byte| byte.is_ascii_graphic())
        {
            return Err(format!("{name} has a space, a line end or a character beyond ASCII"));
        }
        if !name.starts_with("AWS_ENDPOINT") {
            return Ok(());
        }
        let url = reqwest::Url::parse(value).ok().filter(|url| {
            url.username().is_empty() && url.password().is_none() && url.query().is_none()
        });
        match url.as_ref().map(reqwest::Url::scheme) {
            Some("http") if !self.variables.contains_key("AWS_ALLOW_HTTP") => {
                Err(format!("{name} is not encrypted: set AWS_ALLOW_HTTP=true to use it anyway"))
            }
            Some("http" | "https") => Ok(()),
            _ => Err(format!("{name} must be a URL like https://HOST:PORT, without credentials")),
        }
    }

    fn sends_checksums(&self) -> bool {
        self.variables.get(CHECKSUM).is_none_or(|value| !value.eq_ignore_ascii_case("none"))
    }

    /// The values that no message may have, the longest first.
    fn secrets(&self) -> Vec<String> {
        let is_secret = |name: &str| SECRET_WORDS.iter().any(|word| name.contains(word));
        let secrets = self.variables.iter().filter(|(name, _)| is_secret(name));
        let mut secrets: Vec<_> = secrets.map(|(_, value)| value.clone()).collect();
        secrets.cold_sort_by_key(|secret| std::cmp::Reverse(secret.len()));
        secrets
    }
}

struct S3 {
    url: String,
    prefix: Path,
    bucket: Arc<Bucket>,
    secrets: Vec<String>,
    sends_checksums: bool,
    runtime: tokio::runtime::Handle,
    /// The thread ends when this is dropped.
    _alive: oneshot::Sender<()>,
}

/// The clients of a bucket. No request has a limit for its whole time, since a link may be slow.
struct Bucket {
    /// Its requests fail when the server is silent.
    store: AmazonS3,
    /// The library takes the time of an upload for silence, so `link` limits these requests.
    uploader: AmazonS3,
    link: Link,
}

pub(super) fn open(url: &str, options: &S3Options) -> Result<Destination, Error> {
    let (bucket, prefix) = parse(url).ok_or_else(|| {
        // A wrong URL may have a password.
        Error::Destination("write S3 as s3://BUCKET/PREFIX, without credentials or options".into())
    })?;
    let builder = |client| options.builder(bucket, client).map_err(Error::Destination);
    let reading = builder(ClientOptions::new().with_read_timeout(SILENCE_MAX))?;
    // The process may have chosen its provider before.
    #[expect(
        deprecated,
        reason = "ring lacks post-quantum key exchange, but builds with gcc alone"
    )]
    drop(rustls::crypto::ring::default_provider().install_default());
    let secrets = options.secrets();
    let build = |builder: AmazonS3Builder| {
        builder.build().map_err(|error| failed("use", url)(hidden(&error, &secrets)))
    };
    let store = build(reading)?;
    let credentials = store.credentials().clone();
    let uploader = build(builder(ClientOptions::new())?.with_credentials(credentials))?;
    let bucket = Arc::new(Bucket { store, uploader, link: Link::default() });
    let (runtime, alive) = start_tokio().map_err(failed("use", url))?;
    let url = url.trim_end_matches('/').to_owned();
    let sends_checksums = options.sends_checksums();
    Ok(Destination::new(S3 {
        url,
        prefix,
        bucket,
        secrets,
        sends_checksums,
        runtime,
        _alive: alive,
    }))
}

fn parse(url: &str) -> Option<(&str, Path)> {
    let rest = url.strip_prefix("s3://").filter(|rest| !rest.contains(['?', '@']))?;
    let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    let is_bucket = !bucket.is_empty() && bucket.bytes().all(is_allowed);
    is_bucket.then_some(bucket).zip(Path::parse(prefix).ok())
}

fn start_tokio() -> io::Result<(tokio::runtime::Handle, oneshot::Sender<()>)> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (handle, (alive, dropped)) = (runtime.handle().clone(), oneshot::channel());
    std::thread::Builder::new().name("backup-s3".to_owned()).spawn(move || {
        let _ = runtime.block_on(dropped);
    })?;
    Ok((handle, alive))
}

/// An error with its cause and without secrets. A server may quote a request's headers in its
/// answer, and those of the machine's role are unknown here. So an answer ends after its message.
fn hidden(error: &object_store::Error, secrets: &[String]) -> io::Error {
    let mut text = error.to_string();
    let causes = std::iter::successors(Some(error as &dyn std::error::Error), |it| it.source());
    if let Some(cause) = causes.last().map(ToString::to_string).filter(|it| !text.contains(it)) {
        text = format!("{text}: {cause}");
    }
    for secret in secrets {
        text = text.replace(secret, "(hidden)");
    }
    if is_passing(error) {
        text = format!("all tries of {} s have failed; the last one: {text}", RETRY_MAX.as_secs());
    }
    let shown = text.split("</Message>").next().unwrap_or_default().replace('\n', " ");
    let kind = match error {
        object_store::Error::NotFound { .. } => io::ErrorKind::NotFound,
        _ if is_passing(error) => io::ErrorKind::TimedOut,
        _ => io::ErrorKind::Other,
    };
    io::Error::new(kind, shown.chars().take(MESSAGE_CHARS_MAX).collect::<String>())
}

/// Adds the way out to the error of a write, if the server may have refused the checksum's header.
/// Servers do that in many ways, and few of them name the header.
fn with_checksum_advice(error: io::Error) -> io::Error {
    const SIGNS: [&str; 5] =
        ["400 bad request", "501 not implemented", "checksum", "signaturedoesnotmatch", "header"];
    let text = error.to_string().to_ascii_lowercase();
    if !SIGNS.iter().any(|sign| text.contains(sign)) {
        return error;
    }
    let advice = format!("if the server refuses the checksum header, set {CHECKSUM}=none");
    io::Error::new(error.kind(), format!("{error}; {advice}"))
}

impl S3 {
    /// Runs a request for a path on tokio's thread, and repeats it after a passing failure.
    fn run<T: Send + 'static, F: Future<Output = object_store::Result<T>> + Send + 'static>(
        &self,
        path: &str,
        request: impl Fn(Arc<Bucket>, Path) -> F + Send + 'static,
    ) -> Pending<'_, T> {
        let path = Path::parse(format!("{}/{path}", self.prefix));
        let bucket = self.bucket.clone();
        let task = path.map(|path| {
            self.runtime.spawn(repeat(&TokioClock, move || request(bucket.clone(), path.clone())))
        });
        Box::pin(async {
            let ended = task.map_err(io::Error::other)?.await;
            let answer = ended.map_err(|_| io::Error::other("the request could not be made"))?;
            answer.map_err(|error| hidden(&error, &self.secrets))
        })
    }
}

/// Writes a file unless it exists. It may exist with the same bytes, since an earlier try may have
/// succeeded without an answer.
async fn put_new(bucket: Arc<Bucket>, path: Path, bytes: Bytes) -> object_store::Result<()> {
    use object_store::Error::{AlreadyExists, NotFound, NotImplemented};
    let put = |mode: PutMode| {
        let upload = bucket.uploader.put_opts(&path, bytes.clone().into(), mode.into());
        bucket.link.upload(&TokioClock, bytes.len(), upload)
    };
    let refusal = match put(PutMode::Create).await {
        Err(refusal @ (AlreadyExists { .. } | NotImplemented { .. })) => refusal,
        done => return done.map(drop),
    };
    let found = match (bucket.store.get(&path).await, refusal) {
        // The user has switched conditional writes off.
        (Err(NotFound { .. }), NotImplemented { .. }) => {
            return put(PutMode::Overwrite).await.map(drop);
        }
        // The write was in conflict with an earlier try that has not ended.
        (Err(NotFound { .. }), conflict) => return Err(conflict),
        (found, _) => found?.bytes().await?,
    };
    match found == bytes {
        true => Ok(()),
        false => Err(AlreadyExists { path: path.to_string(), source: "it has other bytes".into() }),
    }
}

impl Storage for S3 {
    fn locate(&self, path: &str) -> String {
        if path.is_empty() { self.url.clone() } else { format!("{}/{path}", self.url) }
    }

    fn put(&self, path: String, bytes: Bytes) -> Pending<'_, ()> {
        let put = self.run(&path, move |bucket, path| put_new(bucket, path, bytes.clone()));
        if self.sends_checksums { Box::pin(put.map_err(with_checksum_advice)) } else { put }
    }

    fn get(&self, path: String, range: Option<Range<u64>>) -> Pending<'_, Bytes> {
        let options = GetOptions::default().with_range(range);
        self.run(&path, move |bucket, path| {
            let options = options.clone();
            async move { bucket.store.get_opts(&path, options).await?.bytes().await }
        })
    }

    fn folders(&self) -> Pending<'_, Vec<String>> {
        self.run("", async move |bucket, path| {
            let folders = bucket.store.list_with_delimiter(Some(&path)).await?.common_prefixes;
            Ok(folders.iter().filter_map(Path::filename).map(str::to_owned).collect())
        })
    }

    fn list(&self, folder: String) -> Pending<'_, Vec<(String, u64)>> {
        self.run(&folder, async move |bucket, path| {
            let files = bucket.store.list_with_delimiter(Some(&path)).await?.objects;
            let named = files.iter().filter_map(|it| Some((it.location.filename()?, it.size)));
            Ok(named.map(|(name, size)| (name.to_owned(), size)).collect())
        })
    }

    fn delete(&self, path: String) -> Pending<'_, ()> {
        self.run(&path, async move |bucket, path| match bucket.store.delete(&path).await {
            Err(object_store::Error::NotFound { .. }) => Ok(()),
            done => done,
        })
    }
}
