-include_lib("amqp_client/include/amqp_client.hrl").
%% The link's user and upstream, and the beginning of the names of all else that it makes.
-define(NAME, "backlot:link").
-define(LINK, <<?NAME>>).
-define(LOST, <<?NAME ".lost">>).
-define(HOST, <<"/">>).
-define(UPSTREAM, <<"federation-upstream">>).
-define(QUEUE(Name), #resource{virtual_host = ?HOST, kind = queue, name = Name}).
-define(EXCHANGE(Name), #resource{virtual_host = ?HOST, kind = exchange, name = Name}).
