import java.net.URI;

/** Prints the answer to a GET of the URL in the first argument. System properties name the key stores. */
class Get {
    public static void main(String[] args) throws Exception {
        URI.create(args[0]).toURL().openStream().transferTo(System.out);
        System.out.flush();
    }
}
