package weir;

/** A step of a test. It throws if it fails. */
interface Action<T> {
    void run(T argument) throws Exception;
}
