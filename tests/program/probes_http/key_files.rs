//! Tests `key_file` in `hls`, `flv` and `whip` checks.

use bytes::Bytes;
use http_body_util::Full;
use hyper::Response;

use crate::support::checks::{CheckCase, wait_for_cases, write_cases};
use crate::support::fixture::ServerFixture;
use crate::support::web::{BufferedRequest, ok_response, start_web_server, status_response};

const KEY: &str = "s3cret+key";
const ENCODED_KEY: &str = "s3cret%2Bkey";

/// Requires the key in the path and in a header, and repeats it wherever it can.
async fn respond(request: BufferedRequest) -> Response<Full<Bytes>> {
    let has_header = request.headers().get("x-key").is_some_and(|value| value == KEY);
    let file = request.uri().path().strip_prefix(&format!("/{ENCODED_KEY}/"));
    let (Some(file), true) = (file, has_header) else { return status_response(403, "") };

    let elsewhere = format!("http://other.invalid/{KEY}");
    let (status, location) = match file {
        "good.ts" | "whip" => return ok_response("media"),
        "empty.ts" => return ok_response(""),
        "flv" => return ok_response("this is not an FLV stream"),
        "master" => return ok_response(format!("#EXTM3U\n#EXT-X-STREAM-INF:BANDWIDTH=1\n{elsewhere}\n")),
        "good" | "empty" | "missing" => {
            return ok_response(format!("#EXTM3U\n#EXT-X-TARGETDURATION:60\n#EXTINF:1,\n{file}.ts\n"));
        }
        "loop" => (302, "loop"),
        "away" => (302, &*elsewhere),
        "post" => (201, &*elsewhere),
        _ => return status_response(404, ""),
    };
    Response::builder().status(status).header("location", location).body(Full::default()).unwrap()
}

fn settings(file: &str, other: &str) -> String {
    format!("path = '/${{KEY}}/{file}'\nheaders.X-Key = '${{KEY}}'\nkey_file = '../check.key'\n{other}")
}

#[tokio::test(flavor = "multi_thread")]
async fn key_is_sent_but_appears_in_no_output() {
    let address = start_web_server(None, respond).await;
    let mut cases = vec![
        CheckCase::expect_up("hls", &settings("good", "segments = true"), address),
        CheckCase::expect_up("whip", &settings("whip", ""), address),
        CheckCase::expect_down("whip", "path = '/${KEY}/post'\npost = true", address, "status: 403"),
    ];
    for (kind, file, other, cause) in [
        ("flv", "flv", "", "media: not an FLV stream"),
        ("flv", "gone", "", "status: 404"),
        ("whip", "post", "post = true", "header: cannot use `Location`"),
        ("hls", "gone", "", "status: 404"),
        ("hls", "master", "", "playlist: cannot fetch the first variant"),
        ("hls", "loop", "", "status: more than 5 redirects"),
        ("hls", "away", "", "status: cannot follow 302"),
        ("hls", "missing", "segments = true", "status: 404 for `….ts`"),
        ("hls", "empty", "segments = true", "media: segment `….ts` is empty"),
    ] {
        cases.push(CheckCase::expect_down(kind, &settings(file, other), address, cause));
    }

    let fixture = ServerFixture::new();
    fixture.write_file("check.key", KEY);
    write_cases(&fixture, &cases);
    let server = fixture.start_server();
    wait_for_cases(&server, &cases);

    let pages = ["/", "/status", "/nodes", "/plan", "/events?format=json"].map(|path| server.admin_get(path));
    for text in pages.into_iter().chain(server.log_messages()) {
        assert!(!text.contains("s3cret"), "{text}");
    }
}
