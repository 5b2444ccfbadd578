package weir;

import java.util.List;

/** The servers to test. Addresses are HOST:PORT. */
record Target(
        List<String> libraries,
        List<String> modes,
        List<String> cluster,
        String plain,
        List<String> sentinels,
        String masterName,
        int database,
        List<String> tags,
        String streamSetting,
        boolean receipts) {

    /** Returns at least one key for each shard. */
    List<String> keys(String name) {
        return tags.stream().map(tag -> name + ":{" + tag + "}").toList();
    }

    String url(String address) {
        return "redis://" + address + (database == 0 ? "" : "/" + database);
    }
}
