//! Builds command lines for media servers and a stream publisher, with test configurations.

use std::net::SocketAddr;
use std::path::Path;

pub(crate) const NGINX_BINARY: &str = "/usr/sbin/nginx";
pub(crate) const RTMP_MODULE: &str = "/usr/lib/nginx/modules/ngx_rtmp_module.so";

/// Writes an nginx configuration into `directory`, and returns the command that runs it as a single process.
/// It accepts the `live` application over RTMP, serves it under /hls in one-second HLS segments, and serves
/// the contents of `directory`.
pub(crate) fn nginx_command(directory: &Path, rtmp: SocketAddr, http: SocketAddr) -> Vec<String> {
    let root = directory.display();
    let config = format!(
        "daemon off; master_process off; user root root; pid nginx.pid; error_log error.log; load_module {RTMP_MODULE};
        events {{ worker_connections 256; }}
        http {{
            access_log off; client_body_temp_path body; proxy_temp_path proxy;
            fastcgi_temp_path fastcgi; uwsgi_temp_path uwsgi; scgi_temp_path scgi;
            server {{ listen {http}; location / {{ root {root}; }} }}
        }}
        rtmp {{ access_log off; server {{ listen {rtmp}; application live {{
            live on; hls on; hls_path {root}/hls; hls_fragment 1s; hls_playlist_length 6s; hls_cleanup off;
        }} }} }}",
    );
    std::fs::write(directory.join("nginx.conf"), config).unwrap();
    [NGINX_BINARY, "-p", &root.to_string(), "-c", "nginx.conf", "-e", "error.log"].map(String::from).into()
}

/// Returns the command for a node-media-server that accepts `live` over RTMP and serves it as HTTP-FLV.
pub(crate) fn node_media_server_command(rtmp: SocketAddr, http: SocketAddr) -> Vec<String> {
    let script = format!(
        "const Server = require('node-media-server');
        new Server({{ bind: '{}', rtmp: {{ port: {} }}, http: {{ port: {} }}, auth: {{ play: false, publish: false }},
            static: {{ router: '/static', root: '{}' }}, record: {{ path: '' }} }}).run();",
        rtmp.ip(),
        rtmp.port(),
        http.port(),
        std::env::temp_dir().display(),
    );
    ["node".into(), "-e".into(), script].into()
}

/// Returns an ffmpeg command that publishes a test pattern and a tone over RTMP in real time, with 10 frames,
/// 1 keyframe and 43 audio packets per second.
pub(crate) fn ffmpeg_publish_command(server: SocketAddr, stream: &str) -> Vec<String> {
    let command_line = "ffmpeg -nostdin -loglevel error -re -f lavfi -i testsrc=size=128x72:rate=10 -f lavfi -i sine \
                 -c:v libx264 -preset ultrafast -tune zerolatency -g 10 -pix_fmt yuv420p -c:a aac -f flv";
    let url = format!("rtmp://{server}/live/{stream}");
    command_line.split_whitespace().map(String::from).chain([url]).collect()
}
