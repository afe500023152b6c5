//! A data directory in the lower layer of overlayfs, as in the image of a container. The folders
//! of that layer cannot be renamed.

use crate::cluster::{cluster, region};
use crate::full_disk::SmallDisk;
use crate::process::{Server, scratch, text};
use crate::shortages::until;
use std::fs;
use std::path::Path;
use std::process::Command;

/// Mounts an overlay of `home/lower`.
fn overlay(home: &Path) -> SmallDisk {
    for name in ["upper", "work", "mounted"] {
        fs::create_dir(home.join(name)).unwrap();
    }
    let options = "lowerdir=lower,upperdir=upper,workdir=work,redirect_dir=off";
    let mut mount = Command::new("mount");
    mount.args(["-t", "overlay", "none", "mounted", "-o", options]).current_dir(home);
    assert!(mount.status().unwrap().success());
    SmallDisk(home.join("mounted"))
}

fn names(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).unwrap();
    entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
}

#[test]
#[ignore = "needs mounts"]
fn folders_of_an_image_are_removed_or_set_aside_and_cores_can_go() {
    let home = scratch();
    let image = home.path().join("lower/store");
    fs::create_dir(home.path().join("lower")).unwrap();
    let server = Server::start(&image, &["--cores", "2"]);
    for key in ["a", "d"] {
        assert!(server.raw(&["put", key, key]).status.success());
    }
    assert!(cluster(&server, "split c").status.success());
    let [left, right] = ["a", "d"].map(|key| region(&server, key)["id"].to_string());
    assert!(server.stop().success());
    let unexplained = image.join("regions/999.removed0");
    fs::create_dir(&unexplained).unwrap();
    fs::write(unexplained.join("0000000001.sst"), "keys").unwrap();

    let mounted = overlay(home.path());
    let store = mounted.0.join("store");
    let server = Server::start(&store, &["--cores", "1"]);
    let merged = cluster(&server, &format!("merge {left} {right}"));
    assert!(merged.status.success(), "{}", text(&merged.stderr));
    let is_left = |name: &String| name.split('.').next() == Some(&right);
    assert!(until(|| !names(&store.join("regions")).iter().any(is_left)));
    assert_eq!(names(&store.join("set-aside/region-999.removed0.1")), ["0000000001.sst"]);
    drop(server);
    for cores in ["1", "2"] {
        let server = Server::start(&store, &["--cores", cores]);
        assert_eq!(text(&server.raw(&["scan"]).stdout), "a\ta\nd\td\n");
    }
}
